package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"gocloud.dev/blob"
	"gocloud.dev/gcerrors"
)

// A cluster's name has generations: each is a cluster with an id of its own. The bucket says which cluster that is, so that no two found
// the same generation, and with which snapshot it ended:
//
//	clusters/<name>/<generation>/FOUNDED    the first to write it decides
//	clusters/<name>/<generation>/SEALED     so for this
const clustersDir = "clusters/"

// Founded says which cluster a generation is.
type Founded struct {
	Format     int       `json:"format"`
	Name       string    `json:"name"`
	Generation uint32    `json:"generation"`
	Cluster    string    `json:"cluster"` // id
	At         time.Time `json:"at"`
	// Founding is the owner's document of it.
	Founding json.RawMessage `json:"founding"`
}

// Sealed ends a generation: its nodes serve no more, and the next begins with the snapshot.
type Sealed struct {
	Format     int       `json:"format"`
	Generation uint32    `json:"generation"`
	Cluster    string    `json:"cluster"`
	Snapshot   string    `json:"snapshot"` // empty: with nothing
	At         time.Time `json:"at"`
	// Lost: an operator said that its nodes are lost, and with them what was written after the snapshot's cut.
	Lost bool `json:"lost,omitempty"`
	// Hibernated is true if empty nodes took over a hibernation. Any number of them may start the next generation.
	Hibernated bool `json:"hibernated,omitempty"`
}

func generationKey(name string, generation uint32, what string) string {
	return fmt.Sprintf("%s%s/%08d/%s", clustersDir, url.PathEscape(name), generation, what)
}

// Generations returns the newest generation of a cluster's name, and its seal, if it has one; nil, nil: there was none yet.
func Generations(ctx context.Context, b *Bucket, name string) (*Founded, *Sealed, error) {
	newest, err := LastGeneration(ctx, b, name)
	if err != nil || newest == 0 {
		return nil, nil, err
	}
	var f Founded
	if err := document(ctx, b, generationKey(name, newest, "FOUNDED"), &f); err != nil {
		return nil, nil, err
	}
	s, err := SealOf(ctx, b, name, f.Generation)
	return &f, s, err
}

// LastGeneration returns the highest generation of a name of which the bucket has any object, or 0.
func LastGeneration(ctx context.Context, b *Bucket, name string) (newest uint32, err error) {
	err = list(ctx, b, clustersDir+url.PathEscape(name)+"/", true, func(o *blob.ListObject) error {
		if n, err := strconv.ParseUint(path.Base(o.Key), 10, 32); o.IsDir && err == nil {
			newest = max(newest, uint32(n))
		}
		return nil
	})
	return newest, err
}

// SealOf returns the seal of a generation, or nil.
func SealOf(ctx context.Context, b *Bucket, name string, generation uint32) (*Sealed, error) {
	return optionalDocument[Sealed](ctx, b, generationKey(name, generation, "SEALED"))
}

// beginnings are the snapshots that generations begin with which are not sealed yet, or not founded: by the newest seal of each name. A founder may need its
// snapshot days later. By snapshot, the cluster that ended so. The newest hibernation after that seal counts too,
// unless the old disks have resumed from it.
func beginnings(ctx context.Context, b *Bucket) (map[string]string, error) {
	r, err := listRegistry(ctx, b)
	if err != nil {
		return nil, err
	}
	return r.beginnings(ctx, b)
}

func (r registry) beginnings(ctx context.Context, b *Bucket) (map[string]string, error) {
	newest := map[string]string{} // keys of seals, by name
	hibernations := map[string]string{}
	for _, o := range r {
		switch name, _, _ := strings.Cut(strings.TrimPrefix(o.Key, clustersDir), "/"); path.Base(o.Key) {
		case "SEALED":
			newest[name] = max(newest[name], o.Key) // generations have as many digits
		case enteredName:
			hibernations[name] = max(hibernations[name], o.Key)
		}
	}
	keys := slices.Collect(maps.Values(newest))
	for name, key := range hibernations {
		sealed := newest[name]
		if key < sealed || sealed != "" && strings.HasPrefix(key, path.Dir(sealed)) {
			continue
		}
		var claim resumed
		if err := document(ctx, b, strings.TrimSuffix(key, enteredName)+resumedName, &claim); err != nil && !missing(err) {
			return nil, err
		}
		if claim.By != byDisks {
			keys = append(keys, key)
			later := strings.TrimSuffix(key, enteredName) + snapshotName
			if slices.ContainsFunc(r, func(o *blob.ListObject) bool { return o.Key == later }) {
				keys = append(keys, later)
			}
		}
	}
	all := map[string]string{}
	for _, key := range keys {
		var s struct{ Cluster, Snapshot string }
		if err := document(ctx, b, key, &s); err != nil {
			return nil, err
		}
		all[s.Snapshot] = s.Cluster
	}
	return all, nil
}

// Heirs tells, for each cluster among has that a name had before, which is the newest that went on with what it had left, or itself. Of one that was lost
// that may be less than it had: then the next counts only if lost says so.
func Heirs(ctx context.Context, b *Bucket, has map[string]bool, lost bool) (map[string]string, error) {
	r, err := listRegistry(ctx, b)
	if err != nil {
		return nil, err
	}
	return r.heirs(ctx, b, has, lost)
}

func (r registry) heirs(ctx context.Context, b *Bucket, has map[string]bool, lost bool) (map[string]string, error) {
	generations := map[string][]string{} // directories, by name, the oldest first
	for _, o := range r {
		if dir, what := path.Split(o.Key); what == "FOUNDED" {
			name := path.Dir(path.Dir(o.Key))
			generations[name] = append(generations[name], dir)
		}
	}
	heir := map[string]string{}
	// Retention by age keeps snapshots of generations that lie before others without any.
	unplaced := maps.Clone(has)
	maps.DeleteFunc(unplaced, func(_ string, present bool) bool { return !present })
	for _, dirs := range generations {
		if len(dirs) == 1 {
			continue
		}
		last := len(dirs) - 1
		var newest Founded
		if err := document(ctx, b, dirs[last]+"FOUNDED", &newest); err != nil {
			return nil, err
		}
		goesOn := newest.Cluster
		delete(unplaced, goesOn)
		for _, dir := range slices.Backward(dirs[:last]) {
			var s Sealed
			if err := document(ctx, b, dir+"SEALED", &s); missing(err) {
				break
			} else if err != nil {
				return nil, err
			}
			if s.Lost && !lost {
				goesOn = s.Cluster
			}
			heir[s.Cluster] = goesOn
			if delete(unplaced, s.Cluster); len(unplaced) == 0 {
				break
			}
		}
	}
	return heir, nil
}

// Found registers f, and returns the cluster that holds its generation: f, or one that registered first.
func Found(ctx context.Context, b *Bucket, f Founded) (*Founded, error) {
	f.Format = Format
	key := generationKey(f.Name, f.Generation, "FOUNDED")
	var there Founded
	if err := document(ctx, b, key, &there); !missing(err) {
		return &there, err
	}
	if err := conditional(ctx, b); err != nil {
		return nil, err
	}
	return decideDocument(ctx, b, key, f)
}

// conditionalKey names the object that tests conditional writes.
const conditionalKey = "conditional"

func writeConditional(ctx context.Context, b *Bucket) error {
	content := []byte("Nobody can write this a second time.\n")
	return b.ofBucket(retry(ctx, func(ctx context.Context) error {
		return b.WriteAll(ctx, conditionalKey, content, &blob.WriterOptions{IfNotExist: true})
	}))
}

// conditional fails if the bucket lets a conditional write replace an existing object. Some S3-compatible servers do,
// because they ignore If-None-Match. Both halves of a split cluster could then register the same generation.
func conditional(ctx context.Context, b *Bucket) error {
	for range 2 {
		err := writeConditional(ctx, b)
		if gcerrors.Code(err) == gcerrors.FailedPrecondition {
			return nil
		}
		if err != nil {
			return fmt.Errorf("backup: write %s: %w", conditionalKey, err)
		}
	}
	return errors.New("backup: the bucket's server ignores conditional writes (If-None-Match), which nodes need " +
		"to agree on one cluster: use a server that supports them")
}

// Seal ends the generation of a cluster's name that s names. It returns the seal that counts: s, or an earlier one.
func Seal(ctx context.Context, b *Bucket, name string, s Sealed) (*Sealed, error) {
	s.Format = formatNaming(s.Snapshot)
	return decideDocument(ctx, b, generationKey(name, s.Generation, "SEALED"), s)
}

// NewestRegistration returns the newest generation of the name that a cluster holds or has held, or nil. It reads no
// older registration. An object that cannot be read is an error only if the answer may depend on it.
func NewestRegistration(ctx context.Context, b *Bucket, cluster string) (*Founded, error) {
	r, err := listRegistry(ctx, b)
	if err != nil {
		return nil, err
	}
	type name struct {
		generations []*storedGeneration
		newest      Founded
		err         error
	}
	var names []name
	var failed error
	depth := 0
	for _, all := range r.generations() {
		for _, g := range slices.Backward(all) {
			if g.founded == nil {
				continue
			}
			n := name{generations: all}
			if n.err = document(ctx, b, g.founded.Key, &n.newest); n.err == nil && n.newest.Cluster == cluster {
				return &n.newest, nil
			}
			names, depth, failed = append(names, n), max(depth, len(all)), cmp.Or(failed, n.err)
			break
		}
	}
	for back := range depth { // seals name the earlier clusters, and recent ones are the most likely
		for _, n := range names {
			s, err := lastSeal(ctx, b, n.generations[:max(0, len(n.generations)-back)])
			switch failed = cmp.Or(failed, err); {
			case err != nil || s.Cluster != cluster:
			case n.err != nil:
				return nil, n.err
			default:
				return &n.newest, nil
			}
		}
	}
	return nil, failed
}
