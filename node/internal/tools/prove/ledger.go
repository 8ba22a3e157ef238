//go:build unix

package main

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"kai/node/internal/base/beat"
)

const (
	ledgerAddress = "127.0.0.1:11300"
	keyPrefix     = "ledger:"
	absent        = "" // the value of a key that does not exist

	freshWrites = 100 // an audit first has this many writes acknowledged
	auditLimit  = 10 * time.Minute

	// Nodes serve while they load only from 32 MiB on. So many values exceed that, also when they are compressed.
	fillValues, fillBytes = 1200, 45_000
)

// audit is the result of reading every key of the ledger.
type audit struct {
	Acknowledged, Failed int           // writes since the start
	Pause                time.Duration // the longest wait for an acknowledgement since the last audit
	Found, Lost          int           // keys that exist; keys that lack an acknowledged write
	Example              string
}

// ledger writes to a cluster, and remembers what each key may hold. A write without an acknowledgement may take effect
// at any later time or never, so its key may hold two values and is not written again. An existing key is only appended
// to or deleted. Unlike a set, both fail on a key that is missing, and so cannot hide its loss.
type ledger struct {
	mu      sync.Mutex
	client  client
	allowed [][]string // by key number
	changed int        // the keys below this number get no further write
	paused  bool
	fills   int // the number of values that fill stores
	lastAck time.Time
	counts  audit
}

func newLedger(endpoint string) *ledger {
	return &ledger{client: client{address: endpoint}, fills: fillValues, lastAck: time.Now()}
}

func serveLedger(endpoint string) error {
	l := newLedger(endpoint)
	go l.keepWriting(context.Background())
	return http.ListenAndServe(ledgerAddress, l)
}

// ledgerCommand returns the shell command that sends an action to a ledger.
func ledgerCommand(address, action string) string {
	return fmt.Sprintf("curl -sS -X POST http://%s/%s", address, action)
}

func keyName(number int) string { return keyPrefix + strconv.Itoa(number) }

func (l *ledger) keepWriting(ctx context.Context) {
	for ctx.Err() == nil {
		l.mu.Lock()
		if !l.paused {
			_ = l.write() // it counts the failure
		}
		l.mu.Unlock()
		beat.Sleep(ctx, 50*time.Millisecond)
	}
}

// next chooses a write. Most add a key. One in four changes an old one, which earlier nodes may have stored.
func (l *ledger) next() (key int, request, acknowledgement, value string) {
	for l.changed < len(l.allowed)/3 {
		key = l.changed
		l.changed++
		switch {
		case len(l.allowed[key]) > 1:
			continue
		case key%2 == 0:
			return key, "delete " + keyName(key), "DELETED", absent
		default:
			return key, "append " + keyName(key) + " 0 0 1\r\n+", "STORED", l.allowed[key][0] + "+"
		}
	}
	key, value = len(l.allowed), fmt.Sprintf("%x", random(16))
	l.allowed = append(l.allowed, []string{absent})
	return key, fmt.Sprintf("set %s 0 0 %d\r\n%s", keyName(key), len(value), value), "STORED", value
}

func (l *ledger) write() error {
	if err := l.client.connect(); err != nil {
		l.counts.Failed++
		return err
	}
	key, request, acknowledgement, value := l.next()
	reply, err := l.client.ask(request)
	if err == nil && reply == acknowledgement {
		l.allowed[key] = []string{value}
		l.counts.Acknowledged++
		l.counts.Pause = max(l.counts.Pause, time.Since(l.lastAck))
		l.lastAck = time.Now()
		if l.counts.Acknowledged%200 == 0 {
			l.client.close() // lets the load balancer choose another node
		}
		return nil
	}
	l.counts.Failed++
	l.client.close()
	if reply == "NOT_FOUND" || reply == "NOT_STORED" {
		l.allowed[key] = nil // it is lost, even if it should return
	} else {
		l.allowed[key] = append(l.allowed[key], value)
	}
	if err != nil {
		return err
	}
	return fmt.Errorf("the reply was %q", reply)
}

// persist repeats a request until it succeeds. A load balancer takes minutes to send connections to new nodes.
func persist(ctx context.Context, request func() error) error {
	for {
		err := request()
		if err == nil || ctx.Err() != nil {
			return err
		}
		beat.Sleep(ctx, 200*time.Millisecond)
	}
}

// audit checks that the cluster accepts writes, unless the ledger is paused, and then compares every key.
func (l *ledger) audit(ctx context.Context) (audit, error) {
	for i := 0; i < freshWrites && !l.paused; i++ {
		if err := persist(ctx, l.write); err != nil {
			return audit{}, fmt.Errorf("the cluster accepts no writes: %w", err)
		}
	}
	a := l.counts
	const batch = 100
	for first := 0; first < len(l.allowed); first += batch {
		var keys []string
		for key := first; key < min(first+batch, len(l.allowed)); key++ {
			keys = append(keys, keyName(key))
		}
		var values map[string]string
		err := persist(ctx, func() (err error) {
			values, err = l.client.get(keys)
			return err
		})
		if err != nil {
			return audit{}, fmt.Errorf("cannot read the keys from %s on: %w", keys[0], err)
		}
		a.Found += len(values)
		for i, key := range keys {
			switch allowed := l.allowed[first+i]; {
			case allowed == nil:
				a.Lost++
				a.Example = key + " was missing when it was written again"
			case !slices.Contains(allowed, values[key]):
				a.Lost++
				a.Example = fmt.Sprintf("%s holds %q instead of %q", key, values[key], allowed[0])
			}
		}
	}
	l.counts.Pause, l.lastAck = 0, time.Now()
	return a, nil
}

// fill stores random values outside the ledger.
func (l *ledger) fill(ctx context.Context) error {
	for i := range l.fills {
		value := base64.StdEncoding.EncodeToString(random(fillBytes))
		err := persist(ctx, func() error {
			reply, err := l.client.ask(fmt.Sprintf("set fill:%d 0 0 %d\r\n%s", i, len(value), value))
			if err != nil || reply != "STORED" {
				l.client.close()
				return cmp.Or(err, fmt.Errorf("the reply was %q", reply))
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (l *ledger) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	l.mu.Lock()
	defer l.mu.Unlock()
	ctx, cancel := context.WithTimeout(r.Context(), auditLimit)
	defer cancel()
	switch r.URL.Path {
	case "/pause":
		l.paused = true
	case "/resume":
		l.paused, l.lastAck = false, time.Now()
	case "/fill":
		if err := l.fill(ctx); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	case "/audit":
		a, err := l.audit(ctx)
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		_ = json.NewEncoder(w).Encode(a) // the caller rejects a short answer
	default:
		http.NotFound(w, r)
	}
}
