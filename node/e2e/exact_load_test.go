//go:build linux

package e2e

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

const (
	// exactPace is each client's pause between two steps.
	exactPace = 20 * time.Millisecond
	// exactKeys is the size of each family of keys, so that every node is likely to coordinate some of each.
	exactKeys = 8
)

// exactLoad is a set of paced clients that tolerate no error and never retry, so that the final value of every key
// follows from their replies.
type exactLoad struct {
	t       *testing.T
	stop    func()
	clients []*exactClient

	mu      sync.Mutex
	numbers map[string][]uint64 // for each counter, the values that acknowledged increments produced
	tokens  map[string][]string // for each list, the acknowledged appends
}

// exactClient repeats one step on its own connection, until the load stops or the step fails.
type exactClient struct {
	*rig.Client
	load   *exactLoad
	name   string
	rng    *rand.Rand
	steps  atomic.Int64
	failed atomic.Bool
}

// startExactLoad starts the same set of clients on each of two nodes.
func (c *cluster) startExactLoad(a, b int) *exactLoad {
	l := &exactLoad{t: c.T, numbers: map[string][]uint64{}, tokens: map[string][]string{}}
	ctx, cancel := context.WithCancel(c.T.Context())
	var running sync.WaitGroup
	l.stop = func() {
		cancel()
		running.Wait()
	}
	setup, s := c.Client(a), rig.Seed(c.T)
	family := func(prefix, value string) (keys []string) {
		for i := range exactKeys {
			keys = append(keys, fmt.Sprint(prefix, "-", i))
			must(c.T, setup, "STORED", rig.Command{Verb: "set", Key: keys[i], Value: value})
		}
		return keys
	}
	shared, swapped, lists := family("shared", "0"), family("swapped", "0"), family("list", "")
	ordered := map[int][]string{a: family("ordered-a", "0"), b: family("ordered-b", "0")}
	for _, pair := range [][2]int{{a, b}, {b, a}} {
		own, other := pair[0], pair[1]
		name := c.Nodes[own].Name
		for _, role := range []struct {
			name string
			step func(*exactClient, []string) error
			keys []string
		}{
			{"shared-incr", (*exactClient).incr, shared},
			{"shared-ma", (*exactClient).metaIncr, shared},
			{"private-incr", (*exactClient).incr, family("incr-"+name, "0")},
			{"private-ma", (*exactClient).metaIncr, family("ma-"+name, "0")},
			{"cas", (*exactClient).casIncr, swapped},
			{"append", (*exactClient).appendToken, lists},
			{"ms-add", (*exactClient).addAndGet, nil},
			{"quiet-writer", (*exactClient).writeInOrder, ordered[own]},
			{"quiet-reader", (*exactClient).readInReverse, ordered[other]},
		} {
			e := &exactClient{
				Client: c.Client(own), load: l, name: role.name + "@" + name,
				rng: rand.New(rand.NewPCG(s, uint64(len(l.clients)))),
			}
			c.T.Cleanup(l.stop) // before the connection is closed
			l.clients = append(l.clients, e)
			running.Go(func() { e.repeat(ctx, func() error { return role.step(e, role.keys) }) })
		}
	}
	return l
}

func (e *exactClient) repeat(ctx context.Context, step func() error) {
	for ; ctx.Err() == nil; e.steps.Add(1) {
		if err := step(); err != nil {
			e.load.t.Errorf("%s client %s: %v", time.Now().Format(time.StampMilli), e.name, err)
			e.failed.Store(true)
			return
		}
		time.Sleep(exactPace/2 + time.Duration(e.rng.Int64N(int64(exactPace))))
	}
}

// run returns after at least d, once every client has completed several more steps or has failed.
func (l *exactLoad) run(d time.Duration) {
	l.t.Helper()
	var goals []int64
	for _, e := range l.clients {
		goals = append(goals, e.steps.Load()+5)
	}
	time.Sleep(d)
	rig.Eventually(l.t, rig.Slow, "the clients make progress", func() error {
		for i, e := range l.clients {
			if e.steps.Load() < goals[i] && !e.failed.Load() {
				return fmt.Errorf("client %s is stuck", e.name)
			}
		}
		return nil
	})
}

// verify compares the stored values with the acknowledged mutations. The load must have stopped.
func (l *exactLoad) verify(cl *rig.Client) {
	l.t.Helper()
	read := func(key string) string {
		r, _ := cl.Do(rig.Command{Verb: "get", Key: key})
		if r.Word != "VALUE" {
			l.t.Fatalf("get %s: %s%s", key, r.Word, r.Why)
		}
		return r.Value
	}
	for key, numbers := range l.numbers {
		if got := read(key); got != strconv.Itoa(len(numbers)) {
			l.t.Errorf("counter %s is %s after %d acknowledged increments", key, got, len(numbers))
		}
		slices.Sort(numbers)
		for i, n := range numbers {
			if n != uint64(i+1) {
				l.t.Errorf("counter %s returned %d where %d was due: a number was repeated or skipped", key, n, i+1)
				break
			}
		}
	}
	for key, tokens := range l.tokens {
		surplus := map[string]int{}
		for token := range strings.FieldsSeq(read(key)) {
			surplus[token]++
		}
		for _, token := range tokens {
			surplus[token]--
		}
		for token, n := range surplus {
			if n != 0 {
				l.t.Errorf("list %s: occurrences minus acknowledgements of token %s are %+d", key, token, n)
			}
		}
	}
}

func (l *exactLoad) counted(key string, n uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.numbers[key] = append(l.numbers[key], n)
}

func (e *exactClient) pick(keys []string) string { return keys[e.rng.IntN(len(keys))] }

// unique returns a word that no other step of any client uses.
func (e *exactClient) unique() string { return fmt.Sprint(e.name, "-", e.steps.Load()) }

// expect sends q, and fails unless the reply is one of words.
func (e *exactClient) expect(q rig.Command, words ...string) (rig.Reply, error) {
	r, _ := e.Do(q)
	if !slices.Contains(words, r.Word) {
		return r, fmt.Errorf("%s %s: %s%s", q.Verb, q.Key, r.Word, r.Why)
	}
	return r, nil
}

// expectLine sends request as it is, and fails unless the first line of the reply starts with prefix.
func (e *exactClient) expectLine(request, prefix string) error {
	if err := e.Conn.SetDeadline(time.Now().Add(rig.Slow)); err != nil {
		return err
	}
	if _, err := io.WriteString(e.Conn, request); err != nil {
		return err
	}
	if line, err := e.Line(); err != nil || !strings.HasPrefix(line, prefix) {
		return fmt.Errorf("%.60q: got %q, %v; want %s", request, line, err, prefix)
	}
	return nil
}

// number reads a key that holds a number. verb is get or gets.
func (e *exactClient) number(verb, key string) (n, token uint64, err error) {
	r, err := e.expect(rig.Command{Verb: verb, Key: key}, "VALUE")
	if err == nil {
		n, err = strconv.ParseUint(r.Value, 10, 64)
	}
	return n, r.Token, err
}

func (e *exactClient) incr(keys []string) error {
	key := e.pick(keys)
	r, err := e.expect(rig.Command{Verb: "incr", Key: key, Delta: 1}, "NUMBER")
	if err == nil {
		e.load.counted(key, r.Number)
	}
	return err
}

func (e *exactClient) metaIncr(keys []string) error {
	key := e.pick(keys)
	if err := e.expectLine("ma "+key+" v\r\n", "VA "); err != nil {
		return err
	}
	line, err := e.Line()
	if err != nil {
		return err
	}
	n, err := strconv.ParseUint(line, 10, 64)
	if err == nil {
		e.load.counted(key, n)
	}
	return err
}

// casIncr tries to increment a counter with gets and cas. If a cas that was applied reports EXISTS, the counter ends
// too high.
func (e *exactClient) casIncr(keys []string) error {
	key := e.pick(keys)
	n, token, err := e.number("gets", key)
	if err != nil {
		return err
	}
	r, err := e.expect(rig.Command{Verb: "cas", Key: key, Value: fmt.Sprint(n + 1), Token: token}, "STORED", "EXISTS")
	if r.Word == "STORED" {
		e.load.counted(key, n+1)
	}
	return err
}

// appendToken appends a unique word to a list, with append or ms.
func (e *exactClient) appendToken(keys []string) (err error) {
	key, token := e.pick(keys), e.unique()
	if e.rng.IntN(2) == 0 {
		_, err = e.expect(rig.Command{Verb: "append", Key: key, Value: token + " "}, "STORED")
	} else {
		err = e.expectLine(fmt.Sprintf("ms %s %d MA\r\n%s \r\n", key, len(token)+1, token), "HD")
	}
	if err == nil {
		e.load.mu.Lock()
		defer e.load.mu.Unlock()
		e.load.tokens[key] = append(e.load.tokens[key], token)
	}
	return err
}

// addAndGet adds a new key, which fails if the command is executed twice, and reads it back.
func (e *exactClient) addAndGet([]string) error {
	key := e.unique()
	if err := e.expectLine(fmt.Sprintf("ms %s %d ME\r\n%s\r\n", key, len(key), key), "HD"); err != nil {
		return err
	}
	r, err := e.expect(rig.Command{Verb: "get", Key: key}, "VALUE")
	if err == nil && r.Value != key {
		err = fmt.Errorf("get %s: %q", key, r.Value)
	}
	return err
}

// writeInOrder sets the keys from first to last to the next generation, in one pipeline of quiet sets. It reads them
// back, because a failed noreply set is not reported.
func (e *exactClient) writeInOrder(keys []string) error {
	generation := fmt.Sprint(e.steps.Load() + 1)
	format := e.pick([]string{"set %s 0 0 %d noreply\r\n%s\r\n", "ms %s %d q\r\n%s\r\n"})
	var pipeline strings.Builder
	for _, key := range keys {
		fmt.Fprintf(&pipeline, format, key, len(generation), generation)
	}
	if err := e.expectLine(pipeline.String()+"mn\r\n", "MN"); err != nil {
		return err
	}
	values, err := e.Values(keys)
	if err != nil {
		return fmt.Errorf("get after quiet sets: %w", err)
	}
	for _, key := range keys {
		if values[key] != generation {
			return fmt.Errorf("%s is %q after a quiet set to %s", key, values[key], generation)
		}
	}
	return nil
}

// readInReverse reads the keys of writeInOrder from last to first. None may be older than one that was set after it.
func (e *exactClient) readInReverse(keys []string) error {
	var later uint64
	for _, key := range slices.Backward(keys) {
		generation, _, err := e.number("get", key)
		if err != nil {
			return err
		}
		if generation < later {
			return fmt.Errorf("%s has generation %d, but the next key already had %d", key, generation, later)
		}
		later = generation
	}
	return nil
}
