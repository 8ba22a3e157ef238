//go:build linux && (amd64 || arm64)

package trials

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"kai/node/internal/test/judge"
	"kai/node/internal/test/rig"
)

// drawCommand returns a command that replaces, touches or reads a whole value.
func (c *trialClient) drawCommand(key string) rig.Command {
	q := rig.Command{Key: key, Verb: judge.Pick(c.Rand, "get", "get", "gets", "set", "set", "set", "add", "replace",
		"delete",
		"touch")}
	if !q.Retrieves() && q.Verb != "delete" && q.Verb != "touch" {
		q.Value = c.newValue(oneOf(c.turn, 0, 20, 20, 100, 100, 1000, 5000, 20_000))
	}
	if q.Verb == "touch" && !c.textOnly && c.chance(.3) { // the proxy lacks gat
		q.Verb = "gat"
	}
	return c.withAttributes(q)
}

// singleCommands sends single commands to a few hot keys and to many that are rarely written.
func (tr *trial) singleCommands(t *turn) {
	tr.inParallel("the ledger", t, 3, func(c *trialClient, index int) {
		c.textOnly = index == 0
		for c.next(20 * time.Millisecond) {
			c.run(c.drawCommand(trialKey("ledger", c.IntN(oneOf(c.turn, 30, 1000)))))
			if c.chance(.02) {
				c.disconnect()
			}
		}
	})
}

// contention has several clients run all commands on the same few keys, which change every few seconds.
func (tr *trial) contention(t *turn) {
	w := &judge.Workload{Keys: 3, Turn: 2 * time.Second, History: tr.contended, Prefix: judge.KeyMark}
	tr.inParallel("the contenders", t, 4, func(c *trialClient, index int) {
		a := judge.Actor{Workload: w, Rng: c.Rand, Number: index, Tokens: map[string]uint64{}}
		for c.next(10 * time.Millisecond) {
			c.send([]rig.Command{c.withAttributes(a.Draw())}, func(q rig.Command, r rig.Reply, during judge.Period) {
				if r.Word == "VALUE" && q.Verb == "gets" {
					a.Tokens[q.Key] = r.Token
				}
				c.recordContended(q, r, during)
				if r.Fate == rig.Unknown {
					time.Sleep(500 * time.Millisecond) // each such command doubles the search for an order
				}
			})
			if c.chance(.02) {
				c.disconnect()
			}
		}
	})
}

func (c *trialClient) recordContended(q rig.Command, r rig.Reply, during judge.Period) {
	if c.readKind() == judge.ReadNearest {
		// The model must have seen each token in a linearizable read. Without it, a cas is a replace that may fail.
		switch {
		case q.Retrieves():
			return
		case q.Verb == "cas" && (r.Word == "EXISTS" || r.Word == "NOT_FOUND"):
			q.Verb = "failed-cas"
		case q.Verb == "cas":
			q.Verb = "replace"
		}
	}
	h := c.tr.contended
	h.Add(h.Identity(), q, r, int64(during.From))
}

// readContended adds a last read to the history of each contended key.
func (tr *trial) readContended(c *trialClient) {
	var gets []rig.Command
	for _, key := range slices.Sorted(maps.Keys(tr.contended.ByKey())) {
		gets = append(gets, rig.Command{Verb: "gets", Key: key})
	}
	if len(gets) > 0 {
		c.send(gets, c.recordContended)
	}
}

// pipelines sends batches with replies, races of cas commands, and runs of noreply writes.
func (tr *trial) pipelines(t *turn) {
	tr.inParallel("the pipelines", t, 3, func(c *trialClient, index int) {
		c.textOnly, c.direct = index == 0, index == 0
		for c.next(200 * time.Millisecond) {
			var batch []rig.Command
			for range 1 + c.IntN(60) {
				batch = append(batch, c.drawCommand(trialKey("batch", c.IntN(2000))))
			}
			switch {
			case c.textOnly:
				c.sendWithoutReplies(batch)
			case c.chance(.5):
				c.run(batch...)
			default:
				c.raceForTokens()
			}
		}
	})
}

// raceForTokens reads the tokens of a few keys, and tries to replace each of them twice.
func (c *trialClient) raceForTokens() {
	var reads, writes []rig.Command
	for i := range 8 {
		reads = append(reads, rig.Command{Verb: "gets", Key: trialKey("race", i)})
	}
	for i, r := range c.run(reads...) {
		for range 2 {
			write := rig.Command{Verb: "add", Key: reads[i].Key, Value: c.newValue(30)}
			if r.Word == "VALUE" {
				write.Verb, write.Token = "cas", r.Token
			}
			writes = append(writes, c.withAttributes(write))
		}
	}
	if len(writes) > 0 {
		c.run(append(writes, reads...)...)
	}
}

// sendWithoutReplies sends the sets and deletions of a batch with noreply. They count as acknowledged if the node has
// counted no refusal by the time that it answers a later command.
func (c *trialClient) sendWithoutReplies(batch []rig.Command) {
	if !c.connect() {
		return
	}
	batch = slices.DeleteFunc(batch, func(q rig.Command) bool { return q.Verb != "set" && q.Verb != "delete" })
	before, err := refusalsAfter(c.conn, "")
	if err != nil {
		c.disconnect()
		return
	}
	var request strings.Builder
	for _, q := range batch {
		request.WriteString(strings.Replace(q.Wire(), "\r\n", " noreply\r\n", 1))
	}
	call := c.tr.now()
	after, err := refusalsAfter(c.conn, request.String())
	for _, q := range batch {
		r := rig.SuccessOf(q)
		if err != nil || before != after {
			r = rig.Reply{Fate: rig.Unknown}
		}
		c.record(q, r, judge.Between(call, c.tr.now()))
	}
	if err != nil {
		c.disconnect()
	}
}

// refusalsAfter sends commands without replies, and returns the node's counts of refusals behind them.
func refusalsAfter(c *rig.Client, request string) (counts string, err error) {
	if err = c.Conn.SetDeadline(time.Now().Add(trialPatience)); err == nil {
		_, err = io.WriteString(c.Conn, request+"stats\r\n")
	}
	for line := ""; err == nil && line != "END"; {
		if line, err = c.Line(); strings.HasPrefix(line, "STAT kai_refused_") {
			counts += line
		} else if line != "END" && !strings.HasPrefix(line, "STAT ") {
			return "", errors.Join(err, errors.New(line))
		}
	}
	if counts == "" {
		return "", errors.Join(err, errors.New("the node reports no refusals"))
	}
	return counts, err
}

// volume returns how many keys a heavy workload has. A cluster gets a third, because each record has three replicas.
func (tr *trial) volume(keys int) int {
	if tr.plan.has("nodes") {
		return keys / 3
	}
	return keys
}

// newSparseValue is newValue for heavy workloads. Most of it is padding, so that snapshots of it are cheap.
func (c *trialClient) newSparseValue(size int) string {
	value := c.newValue(1 + size/16)
	return value + strings.Repeat(".", max(0, size-len(value)))
}

// bulk loads many records, and then keeps changing them. Small ones take the table through compactions. Larger ones
// have as many bytes as the node has memory, and mostly go to blob files.
func (tr *trial) bulk(t *turn) {
	const depth = 100
	keys, size := tr.volume(90_000), oneOf(t, 400, 3000)
	tr.inParallel("the bulk load", t, 1, func(c *trialClient, _ int) {
		for loaded := 0; c.next(30 * time.Second * depth / time.Duration(keys)); {
			var batch []rig.Command
			for i := range depth {
				q := rig.Command{Verb: "set", Key: trialKey("bulk", loaded+i), Value: c.newSparseValue(size)}
				if loaded >= keys {
					q.Verb, q.Key = judge.Pick(c.Rand, "set", "delete", "get"), trialKey("bulk", c.IntN(keys))
				}
				batch = append(batch, c.withAttributes(q))
			}
			if c.acknowledged(batch...) {
				loaded += depth
			}
			if loaded >= keys {
				time.Sleep(100 * time.Millisecond)
			}
		}
	})
}

// largeValues loads values of up to 1 MB. Its clients then pipeline one short command for each of theirs, all at once.
func (tr *trial) largeValues(t *turn) {
	const clients, largest, every = 4, 1 << 20, 10 * time.Second
	keys := tr.volume(300) / clients
	tr.inParallel("the large values", t, clients, func(c *trialClient, index int) {
		class := fmt.Sprint("large", index)
		for written := 0; c.next(20 * time.Second / time.Duration(keys)); written++ {
			value := c.newSparseValue(oneOf(c.turn, largest, largest, largest, c.IntN(largest)))
			c.run(c.withAttributes(rig.Command{Verb: "set", Key: trialKey(class, written%keys), Value: value}))
			if written < keys || !tr.upgraded.Load() {
				continue
			}
			tr.rest(every - tr.now()%every)
			q, short := rig.Command{Verb: judge.Pick(c.Rand, "get", "touch", "touch", "add"),
				Value: c.newValue(1)}, []rig.Command{}
			if q.Verb == "touch" && tr.plan.meets("expiry !wrong-clock") {
				q.TTL = 3600
			}
			for i := range keys {
				q.Key = trialKey(class, i)
				short = append(short, q)
			}
			c.run(short...)
		}
	})
}

// sessions stores values that expire unless they are touched.
func (tr *trial) sessions(t *turn) {
	tr.inParallel("the sessions", t, 2, func(c *trialClient, index int) {
		ttl := []int{8, 3600}[index]
		for c.next(15 * time.Millisecond) {
			q := rig.Command{Key: trialKey(fmt.Sprint("session", ttl), c.IntN(150)), TTL: ttl}
			q.Verb = judge.Pick(c.Rand, "get", "gets", "touch", "gat", "add", "set")
			if q.Verb == "add" || q.Verb == "set" {
				q.Value, q.Flags = c.newValue(200), c.Uint32()
			}
			if c.run(q); c.chance(.05) {
				c.disconnect()
			}
		}
	})
}

// impatient sends a pipeline and closes the connection. Another client then writes the same keys.
func (tr *trial) impatient(t *turn) {
	tr.inParallel("the impatient client", t, 1, func(c *trialClient, _ int) {
		c.early, c.direct = time.Second, true
		for round := 0; tr.afterUpgrade() && c.next(500*time.Millisecond); round++ {
			abandoned, repeated := make([]rig.Command, 1+c.IntN(200)), []rig.Command{}
			for i := range abandoned {
				key := trialKey(fmt.Sprint("impatient", round), i)
				abandoned[i] = rig.Command{Verb: "set", Key: key, Value: c.newValue(100)}
				repeated = append(repeated, rig.Command{Verb: "set", Key: key, Value: c.newValue(100)})
			}
			c.abandon(abandoned)
			c.run(repeated...)
			c.disconnect()
		}
	})
}

// abandon sends commands, and reads no reply. They are not applied if the node's process starts only afterwards.
func (c *trialClient) abandon(commands []rig.Command) {
	first := c.tr.present()[0]
	_, starts := first.runs()
	wasRunning, _ := first.runs()
	call := c.tr.now()
	if !c.connect() {
		return
	}
	var request strings.Builder
	for _, q := range commands {
		request.WriteString(c.protocol.Encode(q))
	}
	_ = c.conn.Conn.SetDeadline(time.Now().Add(time.Second)) // any part may arrive
	_, _ = io.WriteString(c.conn.Conn, request.String())
	time.Sleep(c.upTo(100 * time.Millisecond))
	c.disconnect()
	r := rig.Reply{Fate: rig.Unknown}
	if _, startsNow := first.runs(); c.tr.plan.has("sleep") && !wasRunning && startsNow == starts {
		r.Fate = rig.NotApplied
	}
	for _, q := range commands {
		c.record(q, r, judge.Between(call, c.tr.now()))
	}
}
