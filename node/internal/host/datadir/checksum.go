package datadir

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"path/filepath"

	"kai/node/internal/base/ring"
)

// A node with a damaged ID would take its partitions for those of another node, and delete them. So the first member of
// each JSON object is a checksum of the others in compact form. Releases up to 0.5.0 ignore it, and write none.
const checksumStart = `{"crc32":"`

// withChecksum adds the checksum to a compact object. It leaves other values and empty objects as they are.
func withChecksum(compact []byte) []byte {
	if !bytes.HasPrefix(compact, []byte(`{"`)) {
		return compact
	}
	return fmt.Appendf(nil, `%s%08x",%s`, checksumStart, crc32.ChecksumIEEE(compact), compact[1:])
}

// verifyChecksum reports whether a JSON text has a checksum, and fails if that is wrong.
func verifyChecksum(text []byte) (found bool, err error) {
	var compact bytes.Buffer
	if err := json.Compact(&compact, text); err != nil || !bytes.HasPrefix(compact.Bytes(), []byte(checksumStart)) {
		return false, err
	}
	_, members, _ := bytes.Cut(compact.Bytes(), []byte(","))
	if !bytes.Equal(withChecksum(append([]byte("{"), members...)), compact.Bytes()) {
		return true, errors.New("it fails its checksum")
	}
	return true, nil
}

// protectFounding adds the checksum to the founding file of an earlier release, which nothing else writes again. It
// first compares the node's ID with those of the founders, because neither may have had a checksum so far.
func protectFounding(dir string, self ring.NodeID) error {
	state, err := FoundingStore(dir).Load()
	if err != nil || state.Founded == nil {
		return err
	}
	path := filepath.Join(dir, foundingName)
	for _, founder := range state.Founded.Nodes {
		if differInOnePlace([]rune(founder.ID), []rune(self)) { // IDs are random, so that is no coincidence
			return fmt.Errorf("%s or %s is damaged: they give this node the ids %q and %q; %s",
				path, identityName, founder.ID, self, lostFileAdvice)
		}
	}
	var text json.RawMessage
	if _, err := readJSON(path, &text); err != nil {
		return err
	}
	if found, err := verifyChecksum(text); found || err != nil {
		return err
	}
	return writeJSON(path, text)
}

func differInOnePlace(a, b []rune) bool {
	places := 0
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			places++
		}
	}
	return len(a) == len(b) && places == 1
}
