package datactl

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"strings"
	"time"

	"kai/node/internal/cli/moveplan"
)

// trialWrite is a write, with the value and the seconds to live that it leaves. No value means that the key is absent.
type trialWrite struct {
	request, reply, value string
	ttl                   int64
}

// trialWrites build on each other. The words in capitals are replaced.
var trialWrites = []trialWrite{
	{"add KEY 0 600 1 NOREPLY\r\n1", "STORED", "1", 600},
	{"set KEY 0 600 1 NOREPLY\r\n2", "STORED", "2", 600},
	{"replace KEY 0 600 1 NOREPLY\r\n3", "STORED", "3", 600},
	{"append KEY 0 0 1 NOREPLY\r\n4", "STORED", "34", 600},
	{"prepend KEY 0 0 1 NOREPLY\r\n5", "STORED", "534", 600},
	{"incr KEY 3 NOREPLY", "537", "537", 600},
	{"decr KEY 1 NOREPLY", "536", "536", 600},
	{"cas KEY 0 600 1 TOKEN NOREPLY\r\n6", "STORED", "6", 600},
	{"touch KEY 1200 NOREPLY", "TOUCHED", "6", 1200},
	{"gat 1800 KEY", "VALUE KEY 0 1 6 END", "6", 1800},
	{"delete KEY NOREPLY", "DELETED", "", 0},
	{"ms KEY 1 T600 QUIET\r\n7", "HD", "7", 600},
	{"ma KEY QUIET", "HD", "8", 600},
	{"mg KEY T1200", "HD", "8", 1200},
	{"md KEY QUIET", "HD", "", 0},
}

// trialSlack is how many seconds the trial writes may take.
const trialSlack = 300

func (w trialWrite) hasLeft(s state) bool {
	if w.value == "" {
		return !s.exists()
	}
	want := time.Now().Unix() + w.ttl
	if s.ceiling != 0 {
		want = min(want, s.ceiling)
	}
	return s.digest == sha256.Sum256([]byte(w.value)) && max(want-s.expires, s.expires-want) < trialSlack
}

// checkWrites sends each kind of write through the proxy to each source, with and without a reply.
func (c *comparison) checkWrites(ctx context.Context) error {
	for i, source := range c.sources {
		key, err := c.trialKey(ctx, i)
		if err != nil {
			return err
		}
		for _, quiet := range []bool{false, true} {
			for _, w := range trialWrites {
				if err := c.try(ctx, source, key, w, quiet); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// trialKey returns an unused key that the proxy sends to a source.
func (c *comparison) trialKey(ctx context.Context, source int) (string, error) {
	for range 100 * len(c.sources) {
		key := moveplan.KeyPrefix + "probe:" + rand.Text()
		locations, err := c.proxy.locate(ctx, [][]byte{[]byte(key)})
		if err != nil || locations[0].source == source {
			return key, err
		}
	}
	return "", fmt.Errorf("it sends no key to %s; restart it with the unchanged output of kai move plan",
		c.sources[source].server.Addr)
}

func (c *comparison) try(ctx context.Context, source *conn, key string, w trialWrite, quiet bool) (err error) {
	var token, noreply, quietFlag string
	if strings.Contains(w.request, "TOKEN") {
		if _, token, err = c.proxy.getWithToken(ctx, key); err != nil {
			return err
		}
	}
	if quiet && (strings.Contains(w.request, "NOREPLY") || strings.Contains(w.request, "QUIET")) {
		noreply, quietFlag, w.reply = " noreply", " q", ""
	}
	fill := strings.NewReplacer("KEY", key, "TOKEN", token, " NOREPLY", noreply, " QUIET", quietFlag).Replace
	request := fill(w.request)
	command, _, _ := strings.Cut(request, "\r\n")
	const advice = "the proxy must be memcached 1.6.45 or later with the unchanged output of kai move plan; " +
		"Kai must have KAI_EXPIRATION=true, and accept the proxy without TLS or a login; no source may use -C"
	reply, err := c.proxy.exchange(request)
	if err != nil {
		return err
	}
	if reply != fill(w.reply) {
		return fmt.Errorf("it answers %q with %q; %s", command, reply, advice)
	}
	for _, side := range []*conn{source, c.target} {
		states, err := side.observe(ctx, [][]byte{[]byte(key)}, true)
		if err != nil {
			return err
		}
		if !w.hasLeft(states[0]) {
			return fmt.Errorf("it drops %q, which has not reached %s; %s", command, side.server.Addr, advice)
		}
	}
	return nil
}

// exchange sends a request on an open connection, waits until it has been handled, and returns the words of its reply.
func (c *conn) exchange(request string) (string, error) {
	const maxWords = 50
	var words []string
	line, err := c.ask("%s\r\nmn", request)
	for ; err == nil && string(line) != "MN" && len(words) < maxWords; line, err = c.line() {
		words = append(words, strings.Fields(string(line))...)
	}
	return strings.Join(words, " "), err
}
