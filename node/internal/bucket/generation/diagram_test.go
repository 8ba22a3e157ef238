package generation

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path"
	"reflect"
	"slices"
	"strings"
	"testing"

	"gocloud.dev/blob"
	"gocloud.dev/blob/memblob"

	"kai/backup"
	"kai/node/internal/base/ring"
)

// queries are the methods of State that write nothing, or only through its transitions.
var queries = []string{"Admit", "Founding", "Next", "Resumable", "Saved", "Superseded"}

var diagramFounding = ring.Founding{Name: "kai", Generation: 1, ClusterID: "c1"}

// transitions ignore their errors, because a refusal shows as a missing arrow.
var transitions = map[string]func(context.Context, State){
	"Register":  func(ctx context.Context, s State) { _, _ = s.Register(ctx, diagramFounding) },
	"Hibernate": func(ctx context.Context, s State) { _ = s.Hibernate(ctx, "snapshot") },
	"Wake":      func(ctx context.Context, s State) { _ = s.Wake(ctx) },
	"TakeOver":  func(ctx context.Context, s State) { _, _ = s.TakeOver(ctx) },
	"End":       func(ctx context.Context, s State) { _, _ = s.End(ctx, backup.Sealed{Lost: true}) },
}

// TestDiagram applies every transition in every phase, and requires the arrows of DESIGN.md.
func TestDiagram(t *testing.T) {
	for m := range reflect.TypeFor[State]().Methods() {
		if transitions[m.Name] == nil && !slices.Contains(queries, m.Name) {
			t.Errorf("State.%s is neither a transition nor a query of this test", m.Name)
		}
	}
	arrows := map[string]bool{}
	for from := Absent; from <= Sealed; from++ {
		for name, apply := range transitions {
			b := bucketIn(t, from)
			before, s := generationKeys(t, b), mustRead(t, b)
			if s.Phase != from {
				t.Fatalf("the bucket is %s, not %s", s.Phase, from)
			}
			apply(t.Context(), s)
			existed := func(key string) bool { return slices.Contains(before, key) }
			written := slices.DeleteFunc(generationKeys(t, b), existed)
			// Each object is one step, and the seal is always the last.
			if len(written) > 1 {
				i := slices.IndexFunc(written, func(key string) bool { return path.Base(key) == "SEALED" })
				if len(written) > 2 || i < 0 || b.Delete(t.Context(), written[i]) != nil {
					t.Fatalf("%s in %s wrote %v", name, from, written)
				}
			}
			if len(written) > 0 {
				arrows[fmt.Sprintf("%s --> %s: %s", from, mustRead(t, b).Phase, name)] = true
			}
		}
	}
	notes, err := os.ReadFile("DESIGN.md")
	if err != nil {
		t.Fatal(err)
	}
	var drawn []string
	for line := range strings.Lines(string(notes)) {
		if strings.Contains(line, " --> ") {
			drawn = append(drawn, strings.TrimSpace(line))
		}
	}
	if slices.Sort(drawn); !slices.Equal(drawn, slices.Sorted(maps.Keys(arrows))) {
		t.Errorf("DESIGN.md draws\n%s\nbut the code has\n%s",
			strings.Join(drawn, "\n"), strings.Join(slices.Sorted(maps.Keys(arrows)), "\n"))
	}
}

// bucketIn returns a bucket whose first generation is in a phase. Its hibernation has only a tail.
func bucketIn(t *testing.T, phase Phase) *backup.Bucket {
	ctx, b := t.Context(), &backup.Bucket{Bucket: memblob.OpenBucket(nil)}
	s := Unregistered(b, "kai", 1)
	g := backup.Generation{Name: "kai", Number: 1, Cluster: "c1"}
	steps := []func() error{
		func() error { _, err := s.Register(ctx, diagramFounding); return err },
		func() error { return g.Hibernate(ctx, b, 1, "base/tails/1") },
		func() error { return g.TakeOver(ctx, b, 1) },
		func() error { _, err := mustRead(t, b).TakeOver(ctx); return err },
	}
	for _, step := range steps[:phase] {
		if err := step(); err != nil {
			t.Fatal(err)
		}
	}
	return b
}

func mustRead(t *testing.T, b *backup.Bucket) State {
	s, err := Read(t.Context(), b, "kai", 1)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func generationKeys(t *testing.T, b *backup.Bucket) (keys []string) {
	objects, _, err := b.ListPage(t.Context(), blob.FirstPageToken, 100, &blob.ListOptions{Prefix: "clusters/"})
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range objects {
		keys = append(keys, o.Key)
	}
	return keys
}
