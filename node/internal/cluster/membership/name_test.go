package membership

import (
	"strings"
	"testing"

	"github.com/hashicorp/memberlist"
)

func TestNamesInGossip(t *testing.T) {
	for sent, want := range map[string]string{
		"":                            "",
		"kai-0.eu.example.com":        "kai-0.eu.example.com",
		"a\x1b[2J\u202e`b` <i>/\xff":  "a__2J__b___i___",
		"x" + strings.Repeat("é", 40): "x" + strings.Repeat("é", 31),
	} {
		if got, err := parseMeta(appendMeta(nil, meta{Name: sent})); err != nil || got.Name != want {
			t.Errorf("%q: got %q, %v; want %q", sent, got.Name, err, want)
		}
	}
}

// A name must not keep a node from starting whose other metadata fits.
func TestNameYieldsToOtherMetadata(t *testing.T) {
	m := meta{Zone: strings.Repeat("z", 250), Name: strings.Repeat("n", maxName), Versions: clusterVersions{max: 3}}
	named := 0
	for length := range 230 {
		m.PeerAddr = strings.Repeat("p", length)
		b := appendMeta(nil, m)
		got, err := parseMeta(b)
		if err != nil || len(b) > memberlist.MetaMaxSize || got.PeerAddr != m.PeerAddr || got.Versions != m.Versions {
			t.Fatalf("%d bytes: %+v, %v", len(b), got, err)
		}
		if got.Name == m.Name {
			named++
		}
	}
	if named == 0 || named == 230 {
		t.Errorf("%d of 230 had a name", named)
	}
}
