package repair

import (
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// graves is a replica with pages of dead records, which notes up to which time of death it was asked for them.
type graves struct {
	quietLocal
	scripted
	pages int
	until []time.Time
}

func (g *graves) Learn(*message.Call)                         {}
func (g *graves) Mortals(ring.Partition) uint32               { return 1 }
func (g *graves) PurgeFence(ring.Partition) (b record.Ballot) { return b }
func (g *graves) Page(ring.Partition, uint32, []byte, *message.LeafSet, int, func(uint64, []byte, []byte) error) ([]byte, error) {
	return nil, nil
}
func (g *graves) Dead(_ ring.Partition, _ []byte, age time.Duration, _ int) (message.Dead, error) {
	g.until = append(g.until, time.Now().Add(-age))
	b := record.Ballot{Epoch: 1, Stamp: 7}
	return message.Dead{Items: message.AppendDead(nil, []byte("key"), b), Fence: b, Due: -1, After: []byte("key"), More: len(g.until) < g.pages}, nil
}

// What has died since the newest snapshot's cut is alive there. It is not forgotten before the next one is complete, however long it takes to forget the others.
func TestLongPurgeKeepsToTheCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cut := time.Now()
		time.Sleep(time.Hour)
		own := &graves{pages: 20}
		own.answer = func(*message.Request) message.Reply {
			time.Sleep(time.Second) // a disk that has much to do
			return message.Reply{Status: message.OK, Items: []byte{1}}
		}
		r := newRepairer(Options{Self: "a", Partitions: 1, Timeout: time.Minute, Rest: 9, Logger: slog.New(slog.DiscardHandler),
			Peer: func(ring.NodeID) Replica { return &own.scripted }, Local: own,
			PurgeAge: func() time.Duration { return time.Since(cut) }})
		r.purges[0] = purgeState{}
		c := ring.Configuration{Epoch: 1, Members: []ring.NodeID{"a"}}
		if err := r.newRound().purge(t.Context(), 0, c, false); err != nil {
			t.Fatal(err)
		}
		if last := slices.MaxFunc(own.until, time.Time.Compare); len(own.until) != own.pages || last.After(cut) {
			t.Errorf("%d pages; what died %v after the cut is forgotten", len(own.until), last.Sub(cut))
		}
	})
}
