package membership

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"slices"
	"time"

	"kai/node/internal/base/ring"
)

// This file stores the latest start of each node, so that a restart does not make a node forget which data directories
// are outdated. An entry under the node's own ID is the later start for which peers have rejected this directory.

// StartsFile is a file in the data directory.
type StartsFile interface {
	// Load returns the content, or fs.ErrNotExist.
	Load() ([]byte, error)
	// Save replaces the content atomically and durably.
	Save([]byte) error
}

const (
	// maxStarts bounds the stored starts. A running node has a new one every hour, so those of removed nodes go first.
	maxStarts = 4096
	// saveRetry is the pause after a failure to store them.
	saveRetry = 10 * time.Second
)

type storedStart struct {
	Node    ring.NodeID `json:"node_id"`
	Boot    uint64      `json:"boot"`
	Process uint64      `json:"process"`
}

// storedStarts has a checksum, because a count that damage has raised would reject a sound directory.
type storedStarts struct {
	Starts json.RawMessage `json:"starts"` // of storedStart, the oldest first
	CRC32  uint32          `json:"crc32"`
}

// recordStart makes latest the known start of id. The caller holds s.mu.
func (s *members) recordStart(id ring.NodeID, latest start) {
	if s.starts[id] == latest {
		return
	}
	s.starts[id] = latest
	s.recent = append(slices.DeleteFunc(s.recent, func(other ring.NodeID) bool { return other == id }), id)
	s.recent = s.recent[max(0, len(s.recent)-maxStarts):]
	signal(s.unsaved)
}

func (s *members) encodeStarts() []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := make([]storedStart, len(s.recent))
	for i, id := range s.recent {
		list[i] = storedStart{id, s.starts[id].boot, s.starts[id].process}
	}
	body, _ := json.Marshal(list) // strings and numbers only
	content, _ := json.Marshal(storedStarts{body, crc32.ChecksumIEEE(body)})
	return content
}

func readStarts(file StartsFile) (list []storedStart, err error) {
	content, err := file.Load()
	if err != nil {
		return nil, err
	}
	var stored storedStarts
	if json.Unmarshal(content, &stored) != nil || stored.CRC32 != crc32.ChecksumIEEE(stored.Starts) ||
		json.Unmarshal(stored.Starts, &list) != nil {
		return nil, errors.New("starts.json is damaged")
	}
	return list, nil
}

// StoredBoots returns the latest boot count that a data directory knows of each node. It has one for its own node only
// if peers have rejected it.
func StoredBoots(file StartsFile) (map[ring.NodeID]uint64, error) {
	list, err := readStarts(file)
	boots := make(map[ring.NodeID]uint64, len(list))
	for _, s := range list {
		boots[s.Node] = s.Boot
	}
	return boots, err
}

// loadStarts restores the stored starts. It fails if peers have rejected this directory before: they may all be down
// now, and further starts would raise its count above theirs.
func (m *Membership) loadStarts() error {
	if m.options.Starts == nil {
		return nil
	}
	list, err := readStarts(m.options.Starts)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		m.log.Warn("cannot read the boot counts of other nodes, so this node cannot detect a rollback of one that it "+
			"has not met since; check the disk", "error", err)
		signal(m.members.unsaved)
	}
	for _, s := range list {
		if s.Node == m.options.Self.ID {
			return fmt.Errorf("membership: peers have rejected this data directory of node %s before, because they "+
				"had seen another process with boot count %d: %w", s.Node, s.Boot, errRolledBack)
		}
		m.members.starts[s.Node] = start{s.Boot, s.Process}
		m.members.recent = append(m.members.recent, s.Node)
	}
	return nil
}

// recordRejection remembers that peers have admitted another process of this node in place of this one.
func (m *Membership) recordRejection(seen start) {
	m.members.mu.Lock()
	defer m.members.mu.Unlock()
	m.members.recordStart(m.options.Self.ID, seen)
}

// storeStarts saves each change until ctx ends, and then the last one. Admission does not wait for it, because a node
// whose disk is full or hangs must still reach its peers.
func (m *Membership) storeStarts(ctx context.Context) {
	unsaved, warned := m.members.unsaved, false
	for ctx.Err() == nil || len(unsaved) > 0 {
		select {
		case <-ctx.Done():
			continue
		case <-unsaved:
		}
		err := m.options.Starts.Save(m.members.encodeStarts())
		if err == nil {
			warned = false
			continue
		}
		if !warned {
			warned = true
			m.log.Warn("cannot store the boot counts of other nodes, so this node may miss a rollback after its next "+
				"restart; check the disk", "error", err)
		}
		if ctx.Err() != nil {
			return
		}
		signal(unsaved)
		select {
		case <-ctx.Done():
		case <-time.After(saveRetry):
		}
	}
}
