package placement

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
)

const (
	// askedAtOnce is how many partitions one message asks about.
	askedAtOnce = 8192
	// newerBytes bounds an answer; who was behind by more asks again.
	newerBytes = 128 << 10
)

// Newer answers a message.Configurations: those that are newer than the asker's, each as partition (4),
// length (2), encoding; as many as fit.
func Newer(call *message.Call, partitions int, configuration func(ring.Partition) ring.Configuration) {
	call.Reply = message.Reply{Status: message.OK}
	epochs := call.Request.Items
	if len(epochs)%4 != 0 || len(epochs)/4 > partitions || int(call.Partition) > partitions-len(epochs)/4 {
		call.Reply.Status = message.Invalid
		return
	}
	var newer []byte
	for i := 0; i < len(epochs) && len(newer) < newerBytes; i += 4 {
		p := call.Partition + ring.Partition(i/4)
		c := configuration(p)
		if c.Epoch <= binary.LittleEndian.Uint32(epochs[i:]) {
			continue
		}
		newer = binary.LittleEndian.AppendUint32(newer, uint32(p))
		at := len(newer)
		newer = AppendConfiguration(append(newer, 0, 0), c)
		binary.LittleEndian.PutUint16(newer[at:], uint16(len(newer)-at-2))
	}
	call.Reply.Items = newer
}

// groupSize is how many partitions have one digest. With the most partitions that there may be, a node
// sends 2 KiB to learn that nothing is new, and 1 KiB for each group in which something is.
const groupSize = 256

// AppendDigests appends what a message.Digests asks with: for each group of partitions 8 bytes, a hash of
// their epochs. There is one configuration of an epoch, so that equal epochs are equal configurations.
func AppendDigests(b []byte, partitions int, configuration func(ring.Partition) ring.Configuration) []byte {
	epochs := make([]byte, 0, 4*groupSize)
	for first := 0; first < partitions; first += groupSize {
		epochs = appendEpochs(epochs[:0], first, min(first+groupSize, partitions), configuration)
		b = binary.LittleEndian.AppendUint64(b, ring.Hash(epochs))
	}
	return b
}

func appendEpochs(b []byte, first, end int, configuration func(ring.Partition) ring.Configuration) []byte {
	for p := first; p < end; p++ {
		b = binary.LittleEndian.AppendUint32(b, configuration(ring.Partition(p)).Epoch)
	}
	return b
}

// Differing answers a message.Digests: the numbers of the groups, 2 bytes each, of which this node knows
// other epochs than the asker; older ones, perhaps.
func Differing(call *message.Call, partitions int, configuration func(ring.Partition) ring.Configuration) {
	own := AppendDigests(nil, partitions, configuration)
	if len(call.Request.Items) != len(own) {
		call.Reply = message.Reply{Status: message.Invalid}
		return
	}
	var differ []byte
	for at := 0; at < len(own); at += 8 {
		if !bytes.Equal(own[at:at+8], call.Request.Items[at:at+8]) {
			differ = binary.LittleEndian.AppendUint16(differ, uint16(at/8))
		}
	}
	call.Reply = message.Reply{Status: message.OK, Items: differ}
}

// learnFrom adopts the newer configurations that a node knows, and reports whether it had none. Announcements may be
// lost, and a node that was down or is new has received none.
func (m *Mover) learnFrom(ctx context.Context, id ring.NodeID) (all bool, err error) {
	q := message.Request{Kind: message.Digests, Items: AppendDigests(nil, m.o.Partitions, m.o.Configuration)}
	reply := m.send(ctx, id, q)
	if reply.Status != message.OK {
		return false, fmt.Errorf("cannot get digests from node %s: %s", id, reply.Status)
	}
	all = true
	for differ := reply.Items; len(differ) >= 2; {
		first := int(binary.LittleEndian.Uint16(differ))
		end := first
		for len(differ) >= 2 && int(binary.LittleEndian.Uint16(differ)) == end {
			differ, end = differ[2:], end+1
		}
		told, err := m.learnRange(ctx, id, first*groupSize, min(end*groupSize, m.o.Partitions))
		if err != nil {
			return false, err
		}
		all = all && told
	}
	return all, nil
}

// learnRange is learnFrom for the partitions from first up to end.
func (m *Mover) learnRange(ctx context.Context, id ring.NodeID, first, end int) (all bool, err error) {
	all = true
	for ; first < end; first += askedAtOnce {
		epochs := appendEpochs(nil, first, min(first+askedAtOnce, end), m.o.Configuration)
		reply := m.send(ctx, id, message.Request{Kind: message.Configurations, Partition: ring.Partition(first), Items: epochs})
		if reply.Status != message.OK {
			return false, fmt.Errorf("cannot get configurations from node %s: %s", id, reply.Status)
		}
		all = all && len(reply.Items) == 0
		if err := m.adoptAll(reply.Items); err != nil {
			return false, fmt.Errorf("configurations of node %s: %w", id, err)
		}
	}
	return all, nil
}

func (m *Mover) adoptAll(newer []byte) error {
	for len(newer) > 0 {
		if len(newer) < 6 || len(newer)-6 < int(binary.LittleEndian.Uint16(newer[4:])) {
			return ErrCorrupt
		}
		p, n := binary.LittleEndian.Uint32(newer), int(binary.LittleEndian.Uint16(newer[4:]))
		c, err := DecodeConfiguration(newer[6 : 6+n])
		if err != nil || int64(p) >= int64(m.o.Partitions) {
			return fmt.Errorf("partition %d: %w", p, err)
		}
		m.o.Adopt(ring.Partition(p), c)
		newer = newer[6+n:]
	}
	return nil
}

// Learn asks one node for newer configurations and adopts them. Each call asks the next node, and remembers whether it
// had nothing new. It blocks until the node answers or Options.Timeout passes. Run does this by itself, but Learn also
// works without Run.
func (m *Mover) Learn() { m.learnOnce(context.Background()) }

func (m *Mover) learnOnce(ctx context.Context) {
	everybody := m.o.Everybody()
	m.mu.Lock()
	m.next++
	// Nodes that have not answered yet come first.
	var ask ring.NodeID
	for i := range everybody {
		id := everybody[(m.next+i)%len(everybody)]
		if id == m.o.Self {
			continue
		}
		if !m.heard[id] {
			ask = id
			break
		}
		if ask == "" {
			ask = id
		}
	}
	doubts := m.doubts
	m.mu.Unlock()
	if ask == "" {
		return
	}
	all, err := m.learnFrom(ctx, ask)
	if err != nil {
		m.o.Logger.Debug("cannot fetch configurations", "error", err)
		return
	}
	m.mu.Lock()
	m.heard[ask] = m.heard[ask] || all && doubts == m.doubts
	m.mu.Unlock()
}

// Doubt has Run ask everybody anew for newer configurations, see Informed: for a node that is to leave, and may be the only one that does not know what moves to it.
func (m *Mover) Doubt() {
	m.mu.Lock()
	m.doubts++
	clear(m.heard)
	m.mu.Unlock()
	select {
	case m.doubt <- struct{}{}:
	default:
	}
}

// silent is a live node that has not told this one, since its start, all that it knew; empty: there is none. A plan
// that is made of old configurations would be nonsense.
func (m *Mover) silent() ring.NodeID {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, id := range m.o.Everybody() {
		if id != m.o.Self && !m.heard[id] {
			return id
		}
	}
	return ""
}

const (
	// learnEvery is how often a node is asked for its configurations, once all have been.
	learnEvery = time.Second
	// learnAll is the time in which all are asked at first, if they are many.
	learnAll = 10 * time.Second
)

// learn keeps the configurations up to date until ctx ends.
func (m *Mover) learn(ctx context.Context) {
	for {
		m.learnOnce(ctx)
		pause := learnEvery
		if m.silent() != "" {
			pause = min(m.o.Tick/4, learnAll/time.Duration(len(m.o.Everybody())+1))
		}
		select {
		case <-ctx.Done():
			return
		case <-m.doubt:
		case <-time.After(pause):
		}
	}
}
