//go:build linux

package judge

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"kai/node/internal/test/rig"
)

// Workload is clients that run all commands on a few keys.
type Workload struct {
	Addrs   []string
	Clients int
	Keys    int           // at a time, of text and of counters each
	Pause   time.Duration // mean, between two commands of a client
	// Turn is how long keys are in use before fresh ones are: an operation of unknown fate stays open
	// for ever, and each that piles up on a key doubles the orders a checker may have to try.
	Turn    time.Duration
	History *History
	Seed    uint64
	// Prefix of all keys; a history begins with keys that are absent.
	Prefix string
}

// Run runs the clients until ctx ends and their last commands have returned.
func (w *Workload) Run(ctx context.Context) {
	var wg sync.WaitGroup
	for i := range w.Clients {
		wg.Go(func() {
			a := Actor{Workload: w, Rng: rand.New(rand.NewPCG(w.Seed, uint64(i))), Number: i,
				Tokens: map[string]uint64{}}
			a.run(ctx)
		})
	}
	wg.Wait()
}

// Actor is one client: one connection at a time, to a node chosen at random.
type Actor struct {
	*Workload
	Rng    *rand.Rand
	Number int // of the actor, for values that no other writes
	serial int
	id     int
	Tokens map[string]uint64 // cas tokens seen last
	conn   *rig.Client
}

func (a *Actor) run(ctx context.Context) {
	a.id = a.History.Identity()
	broke := 0 // in a row
	for ctx.Err() == nil {
		if a.conn == nil || a.Rng.IntN(50) == 0 {
			a.reconnect()
		}
		if a.conn == nil {
			time.Sleep(20 * time.Millisecond)
			continue
		}
		q := a.Draw()
		call := a.History.Now()
		r, ok := a.conn.Do(q)
		a.History.Add(a.id, q, r, call)
		if r.Word == "VALUE" && q.Verb == "gets" {
			a.Tokens[q.Key] = r.Token
		}
		if !ok {
			a.conn.Close()
			a.conn = nil
			// a load balancer without a server takes connections, and ends them: each time a command whose fate nobody
			// knows
			if broke++; broke > 1 {
				time.Sleep(250 * time.Millisecond)
			}
		} else {
			broke = 0
		}
		if r.Fate == rig.Unknown {
			a.id = a.History.Identity()
		}
		time.Sleep(time.Duration(a.Rng.ExpFloat64() * float64(a.Pause)))
	}
	if a.conn != nil {
		a.conn.Close()
	}
}

// reconnect leaves conn nil when the node does not answer.
func (a *Actor) reconnect() {
	if a.conn != nil {
		a.conn.Close()
	}
	a.conn, _ = rig.Dial(a.Addrs[a.Rng.IntN(len(a.Addrs))])
}

// Draw picks a command. Counters and text have keys of their own: what memcached makes of a number
// with text behind it is nobody's business here.
func (a *Actor) Draw() rig.Command {
	a.serial++
	q := rig.Command{Key: fmt.Sprintf("%s%d-%d", a.Prefix, a.History.Now()/int64(a.Turn), a.Rng.IntN(a.Keys))}
	if a.Rng.IntN(3) == 0 {
		q.Key = "number-" + q.Key
		q.Verb = Pick(a.Rng, "get", "gets", "set", "cas", "incr", "incr", "decr", "delete", "add")
		q.Value = fmt.Sprint(a.Number<<20 + a.serial)
		if q.Delta = a.Rng.Uint64N(100); a.Rng.IntN(4) == 0 {
			q.Delta = 1 << 40
		}
	} else {
		q.Key = "text-" + q.Key
		q.Verb = Pick(a.Rng, "get", "get", "gets", "gets", "set", "set", "add", "replace", "append", "append",
			"prepend", "cas", "cas", "delete", "touch", "incr")
		q.Value = fmt.Sprintf("<%d.%d>", a.Number, a.serial)
	}
	if q.Verb == "cas" {
		q.Token = a.Tokens[q.Key]
		if q.Token == 0 {
			q.Verb = "gets"
		}
	}
	return q
}

// Pick returns one of the words.
func Pick(rng *rand.Rand, words ...string) string { return words[rng.IntN(len(words))] }

// ReadAll reads every key of the history once through every node, as part of the history: what was
// acknowledged long ago must still be there. It returns how many reads were answered.
func (w *Workload) ReadAll() (answered int) {
	w.History.mu.Lock()
	keys := w.History.ByKey()
	w.History.mu.Unlock()
	for _, addr := range w.Addrs {
		id := w.History.Identity()
		var conn *rig.Client
		for key := range keys {
			if conn == nil {
				var err error
				if conn, err = rig.Dial(addr); err != nil {
					break
				}
			}
			q := rig.Command{Verb: "gets", Key: key}
			call := w.History.Now()
			r, ok := conn.Do(q)
			w.History.Add(id, q, r, call)
			if r.Fate == rig.Definite {
				answered++
			}
			if !ok {
				conn.Close()
				conn, id = nil, w.History.Identity()
			}
		}
		if conn != nil {
			conn.Close()
		}
	}
	return answered
}
