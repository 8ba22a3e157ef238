package drain

import (
	"bytes"
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
)

// The items of the reply to a field.Survey are:
//
//	field.SurveyTag, stance (1 byte), time of the freeze (8), hibernation flags (1), hibernation joined (4)
//
// Up to three bytes follow, for answer.damaged, answer.hasInput and answer.noreply. Trailing zeros are left out.

// Flags of a survey request.
const (
	flagUrgent   = 1 << iota // the sender is handing over under a hard deadline, and a quorum depends on it
	flagReading              // the sender is reading replicas for a final snapshot
	flagBackedUp             // the sender's final snapshot is complete, and no partition could take writes during it
	flagFrozen               // the sender accepts no writes
	flagDeadline             // the sender is handing over under a hard deadline
)

// Hibernation flags of a reply.
const (
	flagHibernates = 1 << iota
	flagLocked
	flagWaking
)

// stance is what a node tells its peers about its stop. The values are sent on the wire.
type stance uint8

const (
	absent    stance = iota // does not answer, or does not vote
	staying                 // is not stopping
	leaving                 // is stopping and has yet to check the quorums
	exiting                 // still accepts writes, but is about to exit or freeze
	uploading               // is frozen and is taking a final snapshot
	finished                // is frozen and needs nothing more from its peers
)

func (s stance) writable() bool { return s != absent && s != uploading && s != finished }

type answer struct {
	stance   stance
	frozenAt int64
	// hibernates is true if the node may join a hibernation. joined is the one for which it is durably suspended.
	hibernates bool
	joined     uint32
	locked     bool // see Gate.Locked
	waking     bool // see Drainer.waking
	damaged    bool // see Cluster.Damaged
	hasInput   bool // see Drainer.hasInput
	noreply    bool // see Options.NoreplyOpen
}

// stopping reports whether the node answers and is on its way out.
func (a answer) stopping() bool { return a.stance != absent && a.stance != staying }

func (d *Drainer) ownAnswer() answer {
	state := d.State()
	a := answer{stance: states[state].stance, frozenAt: d.frozenAt.Load()}
	c := d.cluster.Load()
	switch {
	case c == nil || !c.Replica.Voting():
		return answer{}
	case state == Stopped && a.frozenAt != 0:
		a.stance = finished
	}
	a.damaged, a.hasInput, a.noreply = c.Replica.Damaged(), d.hasInput.Load(), d.o.Clients.NoreplyOpen()
	if a.hibernates = d.o.Hibernate && c.Hibernations != nil; a.hibernates {
		if number, durable := c.Gate.Suspended(); durable {
			a.joined, a.locked = number, c.Snapshots != nil && c.Gate.Locked()
			a.waking = d.waking()
		}
	}
	return a
}

// Answer completes a call for which field.IsSurvey is true. It does not block.
func (d *Drainer) Answer(call *message.Call) {
	survey := field.SurveyOf(&call.Request)
	d.note(survey.Sender, survey.Flags)
	d.join(survey.Hibernation)
	a := d.ownAnswer()
	items := binary.LittleEndian.AppendUint64(append([]byte(field.SurveyTag), byte(a.stance)), uint64(a.frozenAt))
	if items = append(items, 0); a.hibernates {
		items[len(items)-1] = flagHibernates
	}
	if a.locked {
		items[len(items)-1] |= flagLocked
	}
	if a.waking {
		items[len(items)-1] |= flagWaking
	}
	items = binary.LittleEndian.AppendUint32(items, a.joined)
	var last [3]byte
	for i, set := range []bool{a.damaged, a.hasInput, a.noreply} {
		if set {
			last[i] = 1
		}
	}
	items = append(items, bytes.TrimRight(last[:], "\x00")...)
	call.Reply = message.Reply{Status: message.OK, Items: items}
	call.Completion.Done(call)
}

// note records the flags of a survey. Requests for speed expire unless the next survey renews them.
func (d *Drainer) note(sender ring.NodeID, flags byte) {
	now := time.Now()
	until := now.Add(2 * (d.o.Timing.Survey + d.o.Timing.SurveyTimeout))
	d.mu.Lock()
	defer d.mu.Unlock()
	outdated := func(id ring.NodeID, t time.Time) bool { return id == sender || t.Before(now) }
	maps.DeleteFunc(d.urgentUntil, outdated)
	maps.DeleteFunc(d.pressedUntil, outdated)
	if flags&flagDeadline != 0 {
		d.pressedUntil[sender] = until
	}
	if flags&flagUrgent != 0 {
		d.urgentUntil[sender] = until
	}
	if flags&flagReading != 0 {
		d.readingUntil = until
	}
	if _, known := d.undisturbed[sender]; flags&flagFrozen == 0 {
		delete(d.undisturbed, sender)
	} else if !known {
		d.undisturbed[sender] = true
	}
	if flags&flagBackedUp != 0 && d.undisturbed[sender] {
		d.backedUp.Store(true)
	}
}

// Unthrottled reports whether transfers of p must bypass the pacer, on the sending and on the receiving node. That is
// so while p's quorum depends on a node with a hard deadline, and during a final snapshot.
func (d *Drainer) Unthrottled(p ring.Partition) bool {
	c := d.cluster.Load()
	if c == nil || int(p) >= c.Table.Snapshot().Len() {
		return false
	}
	now, members, view := time.Now(), c.Table.Configuration(p).Members, d.o.Gossip.View()
	d.mu.Lock()
	defer d.mu.Unlock()
	urgent := func(id ring.NodeID) bool { return now.Before(d.urgentUntil[id]) }
	stays := func(id ring.NodeID) bool {
		info, _ := view.Find(id)
		return info.Alive && !info.Draining && !urgent(id)
	}
	return now.Before(d.readingUntil) ||
		slices.ContainsFunc(members, urgent) && !replicas.ReadWrite.Met(c.Quorum, members, stays)
}

// HasDeadline reports whether a node is handing over its partitions under a hard deadline.
func (d *Drainer) HasDeadline(id ring.NodeID) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return time.Now().Before(d.pressedUntil[id])
}

// survey asks every live node and every replica for its stance, and to join a hibernation unless that is 0. The
// result includes this node.
func (d *Drainer) survey(ctx context.Context, c *Cluster, flags byte, hibernation uint32) map[ring.NodeID]answer {
	d.note(d.o.Self, flags)
	d.join(hibernation)
	ask := map[ring.NodeID]bool{}
	for _, id := range replicas.Nodes(cluster.Configurations(c.Table)...) {
		ask[id] = true
	}
	for _, info := range d.o.Gossip.View().Nodes {
		if info.Alive && info.Slot >= 0 {
			ask[info.ID] = true
		}
	}
	delete(ask, d.o.Self)

	request := message.Request{Kind: message.Report, Timeout: d.o.Timing.SurveyTimeout}
	field.SetSurvey(&request, field.Survey{Flags: flags, Hibernation: hibernation, Sender: d.o.Self})
	replies := replicas.AskEach(ctx, c.Peers, slices.Sorted(maps.Keys(ask)), request)
	answers := map[ring.NodeID]answer{d.o.Self: d.ownAnswer()}
	for id, reply := range replies {
		answers[id] = parseAnswer(&reply)
	}
	return answers
}

// parseAnswer decodes a reply. A node without a valid one is absent.
func parseAnswer(reply *message.Reply) answer {
	body, tagged := bytes.CutPrefix(reply.Items, []byte(field.SurveyTag))
	if reply.Status != message.OK || !tagged || len(body) < 14 {
		return answer{}
	}
	return answer{
		stance: stance(body[0]), frozenAt: int64(binary.LittleEndian.Uint64(body[1:])),
		hibernates: body[9] != 0, locked: body[9]&flagLocked != 0, waking: body[9]&flagWaking != 0,
		joined: binary.LittleEndian.Uint32(body[10:]), damaged: len(body) > 14 && body[14] != 0,
		hasInput: len(body) > 15 && body[15] != 0, noreply: len(body) > 16 && body[16] != 0,
	}
}
