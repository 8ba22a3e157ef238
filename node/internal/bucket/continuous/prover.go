package continuous

import (
	"context"
	"errors"
	"fmt"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
)

// A proof reads a header for each node and interval, so only one closing node, the prover, makes it. The choice needs
// no agreement: a second prover only repeats requests, and only the bucket says whether a tail is recorded.

const (
	// proverPatience is how long the nodes wait for a prover that reports no progress.
	proverPatience = time.Second
	// progressEvery is the least time between two such reports.
	progressEvery = proverPatience / 10
)

// The stages of a proof, as sent in proofNews.
const (
	proofProgresses = iota
	proofRecorded
	proofFailed
)

var errOtherProver = errors.New("another node is proving the log")

// proofNews is what a prover tells all nodes.
type proofNews struct {
	Hibernation uint32
	Stage       uint8
}

// prover is what a node has heard about proofs, including its own.
type prover struct {
	id       ring.NodeID // empty once its proof has ended
	heard    time.Time
	failures int
	recorded uint32 // the hibernation whose tail another node has recorded
}

func (p prover) active() bool { return p.id != "" && time.Since(p.heard) < proverPatience }

func (l *Log) answerProof(from ring.NodeID, body []byte) message.Reply {
	news, ok := decodeAll[proofNews](body)
	if !ok || len(news) != 1 {
		return message.Reply{Status: message.Invalid}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch p := &l.prover; {
	case news[0].Stage == proofRecorded && from != l.o.Self:
		p.recorded = news[0].Hibernation
	case news[0].Stage == proofFailed && from == p.id:
		p.id = ""
		p.failures++
	case news[0].Stage == proofProgresses && (!p.active() || from <= p.id): // the lowest ID wins a tie
		p.id, p.heard = from, time.Now()
	}
	return message.Reply{Status: message.OK}
}

func (l *Log) currentProver() prover {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.prover
}

func (k *closer) announce(stage uint8) {
	k.announced = time.Now()
	items := encode([]byte{opProof}, proofNews{k.Number, stage})
	q := message.Request{Kind: message.Changes, Items: items, Timeout: k.o.Timeout}
	field.SetSender(&q, k.o.Self)
	replicas.Tell(k.peer(k.o.Self), q)
	for _, id := range k.o.Nodes() {
		if id != k.o.Self {
			replicas.Tell(k.peer(id), q)
		}
	}
}

// claim makes or keeps this node the prover, or returns errOtherProver.
func (k *closer) claim() error {
	if p := k.currentProver(); p.recorded == k.Number || p.active() && p.id != k.o.Self {
		return errOtherProver
	}
	if time.Since(k.announced) >= progressEvery {
		k.announce(proofProgresses)
	}
	return nil
}

// proveOrFollow returns nil once a tail is recorded. A failed proof fails on all nodes that wait for it, because they
// would otherwise repeat it one after another, and delay the final snapshot.
func (k *closer) proveOrFollow(ctx context.Context, stepIn time.Time) error {
	before := k.currentProver()
	if k.proofFailed && len(k.Suspended) > 1 { // the cause may be this node's, so the others go first
		beat.Sleep(ctx, proverPatience/2)
	}
	for {
		switch p := k.currentProver(); {
		case p.recorded == k.Number:
			return nil
		case p.failures > before.failures:
			return errors.New("another node has failed to prove the log complete; its log has the reason")
		case k.claim() == nil:
			err := k.prove(ctx, stepIn)
			if err == nil {
				k.announce(proofRecorded)
				return nil
			}
			if !errors.Is(err, errOtherProver) {
				k.proofFailed = true
				k.announce(proofFailed)
				return err
			}
		case !beat.Sleep(ctx, closingLook):
			return fmt.Errorf("node %s is still proving the log complete: %w", p.id, ctx.Err())
		}
	}
}
