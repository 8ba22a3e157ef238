package datadir

import (
	"bytes"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

const founderID = "e40df0a5f92d463a"

// earlierDirectory returns the directory of a single node, as releases up to 0.5.0 wrote it.
func earlierDirectory(t *testing.T) string {
	dir := t.TempDir()
	overwrite(t, filepath.Join(dir, identityName), []byte(`{"format":1,"node_id":"`+founderID+`","boot":7}`))
	overwrite(t, filepath.Join(dir, foundingName),
		[]byte(`{"founded":{"cluster_id":"c","partitions":64,"nodes":[{"ID":"`+founderID+`"}]}}`))
	return dir
}

func overwrite(t *testing.T, path string, content []byte) {
	t.Helper()
	_ = os.Remove(path) // some file systems sync a file that is truncated and written again
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
}

// eachFlip flips each bit of part in a file, or of the whole file if part is empty, and calls check meanwhile.
func eachFlip(t *testing.T, path, part string, check func(content []byte)) {
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	flipped := content
	if part != "" {
		flipped = content[bytes.Index(content, []byte(part)):][:len(part)]
	}
	for bit := range 8 * len(flipped) {
		flipped[bit/8] ^= 1 << (bit % 8)
		overwrite(t, path, content)
		check(content)
		flipped[bit/8] ^= 1 << (bit % 8)
	}
	overwrite(t, path, content)
}

func TestFlippedBitIsHarmlessOrRefused(t *testing.T) {
	dir := earlierDirectory(t)
	mustOpen(t, dir)
	for name, read := range map[string]func() (any, error){
		foundingName: func() (any, error) { return FoundingStore(dir).Load() },
		identityName: func() (any, error) {
			var id Identity
			_, err := readJSON(filepath.Join(dir, identityName), &id)
			return id, err
		},
	} {
		want, err := read()
		if err != nil {
			t.Fatal(err)
		}
		eachFlip(t, filepath.Join(dir, name), "", func(content []byte) {
			got, err := read()
			if err == nil && !reflect.DeepEqual(got, want) || err != nil && !namesTheExport(err) {
				t.Fatalf("%s gives the error %v", content, err)
			}
		})
	}
}

func TestDamagedIDOfAnEarlierReleaseIsRefused(t *testing.T) {
	dir := earlierDirectory(t)
	for _, name := range []string{identityName, foundingName} {
		eachFlip(t, filepath.Join(dir, name), founderID, func(content []byte) {
			if _, err := OpenIdentity(dir); err == nil || !namesTheExport(err) {
				t.Fatalf("%s gives the error %v", content, err)
			}
		})
	}
	if id := mustOpen(t, dir); id.Node != founderID || id.Boot != 8 {
		t.Errorf("the restored files give %+v", id)
	}
}

func namesTheExport(err error) bool { return strings.Contains(err.Error(), "kai export --from") }
