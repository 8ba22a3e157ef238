//go:build linux

package e2e

import (
	"encoding/base64"
	"fmt"
	"io"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

const (
	moveWriters = 4
	// Each writer has ownKeys, whose values it knows. All write the sharedKeys, and as many that expire after briefTTL.
	ownKeys, sharedKeys = 600, 3
	// briefTTL and ttlSlack, by which a copy's expiry may differ, are in seconds.
	briefTTL, ttlSlack = 1, 5
)

// moveLoad is the application of TestClientsMoveIn.
type moveLoad struct {
	t       *testing.T
	writers []*moveWriter
	// fixed has the keys that are written only once, as a meta command names them.
	fixed   []string
	pause   sync.RWMutex
	running sync.WaitGroup
	stopped atomic.Bool
}

// moveWriter is one connection to a proxy.
type moveWriter struct {
	id     int
	client *rig.Client
	values map[string]string
	rounds atomic.Int64
}

func ownKey(writer, i int) string { return fmt.Sprintf("own:%d:%d", writer, i) }

func mustConnect(t *testing.T, addr string) (cl *rig.Client) {
	t.Helper()
	rig.Eventually(t, rig.Slow, addr+" listens", func() (err error) {
		cl, err = rig.Dial(addr)
		return err
	})
	t.Cleanup(cl.Close)
	return cl
}

// newMoveLoad stores the keys that exist before the move.
func newMoveLoad(t *testing.T, proxies ...string) *moveLoad {
	l := &moveLoad{t: t}
	for id := range moveWriters {
		w := &moveWriter{id: id, client: mustConnect(t, proxies[id%len(proxies)]), values: map[string]string{}}
		for i := range ownKeys {
			w.values[ownKey(id, i)] = strconv.Itoa(i + 1)
			w.store(t, ownKey(id, i), fmt.Sprintf("F%d T%d", i, i%2*3600), strconv.Itoa(i+1))
		}
		l.writers = append(l.writers, w)
	}
	l.storeUnusual("old")
	return l
}

// storeUnusual stores records that a copy could get wrong.
func (l *moveLoad) storeUnusual(prefix string) {
	for _, r := range [][3]string{
		{base64.StdEncoding.EncodeToString([]byte(prefix+" \x00\xff")) + " b", "F0", "binary key"},
		{prefix + ":empty", "F4294967295", ""},
		{prefix + ":large", "F1", strings.Repeat("EN\r\n\x00", 150_000)},
		{prefix + ":next-year", fmt.Sprint("T", time.Now().AddDate(1, 0, 0).Unix()), "over 30 days"},
	} {
		l.writers[0].store(l.t, r[0], r[1], r[2])
		l.fixed = append(l.fixed, r[0])
	}
}

// keys returns all keys that may exist, as a meta command names them.
func (l *moveLoad) keys() (keys []string) {
	for id := range moveWriters {
		for i := range ownKeys {
			keys = append(keys, ownKey(id, i))
		}
	}
	for i := range sharedKeys {
		keys = append(keys, fmt.Sprint("shared:", i), fmt.Sprint("brief:", i))
	}
	return append(keys, l.fixed...)
}

func (l *moveLoad) start() {
	l.storeUnusual("new")
	l.t.Cleanup(l.stop)
	for _, w := range l.writers {
		l.running.Go(func() {
			for ; !l.stopped.Load(); w.rounds.Add(1) {
				l.pause.RLock()
				err := w.round()
				l.pause.RUnlock()
				if err != nil && l.t.Context().Err() == nil { // the servers end with the test
					l.t.Errorf("writer %d: %v", w.id, err)
					l.stopped.Store(true)
				}
			}
		})
	}
	l.await()
}

func (l *moveLoad) stop() {
	l.stopped.Store(true)
	l.running.Wait()
}

// await waits until each writer has done some more work.
func (l *moveLoad) await() {
	l.t.Helper()
	for _, w := range l.writers {
		goal := w.rounds.Load() + 10
		rig.Eventually(l.t, rig.Slow, "the writers proceed", func() error {
			if l.stopped.Load() {
				l.t.FailNow()
			}
			if done := w.rounds.Load(); done < goal {
				return fmt.Errorf("%d of %d rounds", done, goal)
			}
			return nil
		})
	}
}

func (l *moveLoad) paused(do func()) {
	l.pause.Lock()
	defer l.pause.Unlock()
	do()
}

// mustFindAll checks that a server has the result of every acknowledged write to the writers' own keys.
func (l *moveLoad) mustFindAll(addr string) {
	l.t.Helper()
	cl := mustConnect(l.t, addr)
	for _, w := range l.writers {
		l.t.Logf("writer %d has done %d rounds", w.id, w.rounds.Load())
		for i := range ownKeys {
			key := ownKey(w.id, i)
			if got := readRecord(l.t, cl, key); got.value != w.values[key] {
				l.t.Errorf("%s is %q, want %q", key, got.value, w.values[key])
			}
		}
	}
}

// store writes a record under a key as a meta command names it.
func (w *moveWriter) store(t *testing.T, key, flags, value string) {
	t.Helper()
	key, encoded, _ := strings.Cut(key, " ")
	request := fmt.Sprintf("ms %s %d %s %s\r\n%s\r\n", key, len(value), flags, encoded, value)
	if got := sendLine(w.client, request); got != "HD" {
		t.Fatalf("ms %s: %s", key, got)
	}
}

// do sends a command whose reply must be definite.
func (w *moveWriter) do(q rig.Command) (r rig.Reply, err error) {
	line := sendLine(w.client, q.Wire())
	if strings.HasPrefix(line, "VALUE ") {
		r, err = w.client.Block(q, line)
	} else {
		r = q.Judge(line)
	}
	if err == nil && r.Fate != rig.Definite {
		err = fmt.Errorf("%s %s: %s", q.Verb, q.Key, r.Why)
	}
	return r, err
}

// change sends a random mutation. Values are numbers that do not start with 0, so incr never fails or pads them.
func (w *moveWriter) change(key string, ttl int) (q rig.Command, r rig.Reply, err error) {
	verbs := []string{"set", "set", "add", "replace", "append", "incr", "cas", "touch", "gat", "delete", "delete"}
	q = rig.Command{Verb: verbs[rand.N(len(verbs))], Key: key, Value: strconv.Itoa(1 + rand.N(9)), Delta: 1, TTL: ttl}
	if q.Verb == "cas" || q.Verb == "append" {
		if r, err = w.do(rig.Command{Verb: "gets", Key: key}); err != nil {
			return q, r, err
		}
		if q.Token = r.Token; len(r.Value) > 5 {
			q.Verb = "cas"
		}
	}
	r, err = w.do(q)
	return q, r, err
}

// round changes a key of each kind, and reads the writer's own key back.
func (w *moveWriter) round() error {
	lasting := rand.N(4) * 3600
	if _, _, err := w.change(fmt.Sprint("shared:", rand.N(sharedKeys)), lasting); err != nil {
		return err
	}
	if _, _, err := w.change(fmt.Sprint("brief:", rand.N(sharedKeys)), briefTTL); err != nil {
		return err
	}
	key := ownKey(w.id, rand.N(ownKeys))
	q, r, err := w.change(key, lasting)
	switch {
	case err != nil:
		return err
	case r.Word == "STORED" && q.Verb == "append":
		w.values[key] += q.Value
	case r.Word == "STORED":
		w.values[key] = q.Value
	case r.Word == "NUMBER":
		before, _ := strconv.Atoi(w.values[key]) // a wrong number fails the check below
		w.values[key] = strconv.Itoa(before + 1)
	case r.Word == "DELETED":
		delete(w.values, key)
	}
	if r, err = w.do(rig.Command{Verb: "get", Key: key}); err == nil && r.Value != w.values[key] {
		err = fmt.Errorf("after %s, %s is %q, want %q", q.Verb, key, r.Value, w.values[key])
	}
	return err
}

// heldRecord is what a server has under a key.
type heldRecord struct {
	exists     bool
	flags, ttl int
	value      string
}

func (r heldRecord) String() string {
	if !r.exists {
		return "absent"
	}
	return fmt.Sprintf("%.40q with flags %d and %d s left", r.value, r.flags, r.ttl)
}

func readRecord(t *testing.T, cl *rig.Client, key string) (r heldRecord) {
	t.Helper()
	line, size := sendLine(cl, "mg "+key+" f t v\r\n"), 0
	if line == "EN" {
		return r
	}
	if _, err := fmt.Sscanf(line, "VA %d f%d t%d", &size, &r.flags, &r.ttl); err != nil {
		t.Fatalf("mg %s: %s", key, line)
	}
	block := make([]byte, size+len("\r\n"))
	if _, err := io.ReadFull(cl.In, block); err != nil {
		t.Fatal(err)
	}
	r.exists, r.value = true, string(block[:size])
	return r
}
