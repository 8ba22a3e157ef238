package membership

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/hashicorp/memberlist"

	"kai/node/internal/base/ring"
)

// meta is what a node gossips about itself, in at most 512 bytes (memberlist's limit).
type meta struct {
	Boot       uint64
	Settings   settings
	Expect     int
	ClusterID  string // empty before founding
	Zone       string
	PeerAddr   string
	AdminAddr  string
	Version    string
	Slot       int // -1 before the node has one
	Draining   bool
	Full       bool
	Process    uint64      // 0: not told
	Weight     ring.Weight // 0: it says none
	Backup     string
	ClientAddr string
	Leaving    bool // the node is shutting down cleanly
	Linked     bool // the process has had a peer connection, so it may have voted
	Hung       bool // see ring.NodeInfo
	Slow       bool // see ring.NodeInfo
	Versions   clusterVersions
	Name       string
}

// clusterVersions holds the three cluster versions of ring.NodeInfo.
type clusterVersions struct{ max, hold, current uint8 }

const (
	metaVersion = 1
	// These are the bits of the flags.
	flagDraining = 1
	flagFull     = 2
	flagLeaving  = 8
	flagLinked   = 16
	flagHung     = 128
	flagSlow     = 256
	// flagsAlways are set by every node. Release 0.7.0 takes a node without them for one of an earlier release.
	flagsAlways = 4 | 32 | 64
	maxText     = 255 // bytes of a text in meta
)

var errMeta = errors.New("gossiped node data is malformed")

// appendMeta encodes: version byte; N, R, W a byte each; then uvarints boot, partitions, vnodes,
// expect; then texts, each with its length before it; then uvarints: one more than the slot, flags,
// the process, and the weight; then the backup tag and the client address as texts; then the supported,
// held and current cluster version, a byte each; then the name as a text, if there is room for it. Empty fields at the
// end are omitted, so a later build that appends fields must first write them.
func appendMeta(b []byte, m meta) []byte {
	start := len(b)
	b = append(b, metaVersion, byte(m.Settings.Quorum.N), byte(m.Settings.Quorum.R), byte(m.Settings.Quorum.W))
	for _, n := range []uint64{m.Boot, uint64(m.Settings.Partitions), uint64(m.Settings.VNodes), uint64(m.Expect)} {
		b = binary.AppendUvarint(b, n)
	}
	for _, s := range []string{m.ClusterID, m.Zone, m.PeerAddr, m.AdminAddr, m.Version} {
		b = binary.AppendUvarint(b, uint64(len(s)))
		b = append(b, s...)
	}
	flags := uint64(flagsAlways)
	if m.Draining {
		flags |= flagDraining
	}
	if m.Leaving {
		flags |= flagLeaving
	}
	if m.Linked {
		flags |= flagLinked
	}
	if m.Hung {
		flags |= flagHung
	}
	if m.Slow {
		flags |= flagSlow
	}
	if m.Full {
		flags |= flagFull
	}
	b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(m.Slot+1)), flags)
	b = binary.AppendUvarint(b, m.Process)
	b = binary.AppendUvarint(b, uint64(m.Weight))
	versioned := m.Versions != clusterVersions{} || m.Name != ""
	if m.Backup != "" || m.ClientAddr != "" || versioned {
		b = append(append(b, byte(len(m.Backup))), m.Backup...)
	}
	if m.ClientAddr != "" || versioned {
		b = append(append(b, byte(len(m.ClientAddr))), m.ClientAddr...)
	}
	if versioned {
		b = append(b, m.Versions.max, m.Versions.hold, m.Versions.current)
	}
	if m.Name != "" && len(b)-start+1+len(m.Name) <= memberlist.MetaMaxSize {
		b = append(append(b, byte(len(m.Name))), m.Name...)
	}
	return b
}

// parseMeta decodes; it ignores fields appended by later builds. It takes the shorter data of early releases too, so
// that their nodes are refused with the upgrade step.
func parseMeta(b []byte) (meta, error) {
	var m meta
	if len(b) < 4 {
		return m, errMeta
	}
	if b[0] != metaVersion {
		return m, fmt.Errorf("gossiped node data has format %d, this build reads %d", b[0], metaVersion)
	}
	m.Settings.Quorum = ring.Quorum{N: int(b[1]), R: int(b[2]), W: int(b[3])}
	b = b[4:]
	var partitions, vnodes, expect uint64
	for _, n := range []*uint64{&m.Boot, &partitions, &vnodes, &expect} {
		v, size := binary.Uvarint(b)
		if size <= 0 {
			return meta{}, errMeta
		}
		*n, b = v, b[size:]
	}
	if partitions > ring.MaxPartitions || vnodes > maxVNodes || expect > maxExpect {
		return meta{}, errMeta
	}
	m.Settings.Partitions, m.Settings.VNodes, m.Expect = int(partitions), int(vnodes), int(expect)
	for _, s := range []*string{&m.ClusterID, &m.Zone, &m.PeerAddr, &m.AdminAddr, &m.Version} {
		n, size := binary.Uvarint(b)
		if size <= 0 || n > maxText || n > uint64(len(b)-size) {
			return meta{}, errMeta
		}
		*s, b = string(b[size:size+int(n)]), b[size+int(n):]
	}
	m.Slot = -1
	if len(b) > 0 { // builds before this field say nothing
		slot, size := binary.Uvarint(b)
		if size <= 0 || slot > math.MaxUint16 {
			return meta{}, errMeta
		}
		b = b[size:]
		flags, size := binary.Uvarint(b)
		if size <= 0 {
			return meta{}, errMeta
		}
		m.Slot, m.Draining, m.Full = int(slot)-1, flags&flagDraining != 0, flags&flagFull != 0
		m.Leaving, m.Linked = flags&flagLeaving != 0, flags&flagLinked != 0
		m.Hung, m.Slow = flags&flagHung != 0, flags&flagSlow != 0
		b = b[size:]
	}
	if len(b) > 0 { // nor of a process
		process, size := binary.Uvarint(b)
		if size <= 0 {
			return meta{}, errMeta
		}
		m.Process = process
		b = b[size:]
	}
	if len(b) > 0 { // nor of a weight
		weight, size := binary.Uvarint(b)
		if size <= 0 || weight != 0 && (weight < uint64(ring.MinWeight) || weight > uint64(ring.MaxWeight)) {
			return meta{}, errMeta
		}
		m.Weight = ring.Weight(weight)
		b = b[size:]
	}
	for _, s := range []*string{&m.Backup, &m.ClientAddr} { // nor of these
		if len(b) == 0 {
			break
		}
		if int(b[0]) >= len(b) {
			return meta{}, errMeta
		}
		*s, b = string(b[1:][:b[0]]), b[1:][b[0]:]
	}
	if len(b) >= 3 {
		m.Versions = clusterVersions{max: b[0], hold: b[1], current: b[2]}
		if b = b[3:]; len(b) > 0 && int(b[0]) < len(b) {
			m.Name = CleanName(string(b[1:][:b[0]]))
		}
	}
	if m.ClusterID != "" && !isHex(m.ClusterID, len(clusterIDOfFullLength)) {
		return meta{}, errMeta
	}
	return m, nil
}
