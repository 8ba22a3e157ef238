//go:build linux

package main

import (
	"crypto/rand"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"kai/node/internal/test/frozen"
	"kai/node/internal/test/rig"
)

// distantExpiry is a time in 2096.
const distantExpiry = 4_000_000_000

// sizes are those of the large values. Before table format 2, the largest is stored in pieces; then all are blobs.
var sizes = []int{5000, 100_000, 700_000}

// valueOf returns a value that compresses well, and of which no two parts of 4 KiB are equal.
func valueOf(label string, size int) string {
	var b strings.Builder
	for b.Len() < size {
		fmt.Fprintf(&b, "%s@%d%s", label, b.Len(), strings.Repeat(".", 4000))
	}
	return b.String()[:size]
}

// send repeats a command until it gets one of the replies. The command must be safe to repeat.
func (c *cluster) send(n *rig.Node, q rig.Command, replies ...string) (r rig.Reply) {
	c.await(q.Verb+" "+q.Key, func() error {
		cl, err := rig.Dial(n.Client())
		if err != nil {
			return err
		}
		defer cl.Close()
		if r, err = cl.Try(q); err == nil && !slices.Contains(replies, r.Word) {
			err = fmt.Errorf("the reply is %v", r)
		}
		return err
	})
	return r
}

func (c *cluster) set(n *rig.Node, q rig.Command) {
	q.Verb = "set"
	c.send(n, q, "STORED")
	c.contents.Records[q.Key] = frozen.Record{Digest: frozen.Digest(q.Value), Flags: q.Flags, Expires: int64(q.TTL)}
}

// fill stores count small values under a prefix.
func (c *cluster) fill(n *rig.Node, prefix string, count int) {
	for i := range count {
		key := fmt.Sprint(prefix, "-", i)
		c.set(n, rig.Command{Key: key, Value: valueOf(key, 40), Flags: uint32(i)})
	}
}

func (c *cluster) forget(key string) {
	delete(c.contents.Records, key)
	c.contents.Absent = append(c.contents.Absent, key)
}

func (c *cluster) delete(n *rig.Node, key string) {
	c.send(n, rig.Command{Verb: "delete", Key: key}, "DELETED", "NOT_FOUND")
	c.forget(key)
}

func (c *cluster) flushAll(n *rig.Node, when int64) {
	cl, err := rig.Dial(n.Client())
	c.check(err)
	defer cl.Close()
	c.check(cl.Conn.SetDeadline(time.Now().Add(patience)))
	_, err = fmt.Fprintf(cl.Conn, "flush_all %d\r\n", when)
	c.check(err)
	if line, err := cl.Line(); line != "OK" {
		c.check(fmt.Errorf("flush_all %d: the reply is %q: %v", when, line, err))
	}
}

// scheduleFlush leaves a pending flush. At cluster version 1, such a flush is not stored.
func (c *cluster) scheduleFlush(n *rig.Node) {
	if c.version >= 2 {
		c.flushAll(n, frozen.FlushDue.Unix())
		c.contents.FlushDue = frozen.FlushDue
	}
}

// populate flushes some values, and then stores records of every kind.
func (c *cluster) populate(n *rig.Node) {
	c.fill(n, "flushed", 10)
	c.flushAll(n, 0)
	for _, key := range slices.Sorted(maps.Keys(c.contents.Records)) {
		c.forget(key)
	}
	c.fill(n, "small", 100)
	c.fill(n, "changed", 20)
	for _, size := range sizes {
		key := fmt.Sprint("large-", size)
		c.set(n, rig.Command{Key: key, Value: valueOf(key, size)})
	}
	c.set(n, rig.Command{Key: "empty"})
	c.set(n, rig.Command{Key: strings.Repeat("k", 250), Value: "\x00\xff\r\nEND\r\n", Flags: math.MaxUint32})
	c.set(n, rig.Command{Key: "expiring", Value: "later", TTL: distantExpiry})
	c.set(n, rig.Command{Key: "expired", Value: "by the time of any test", TTL: 24 * 3600})
	c.forget("expired")
}

// change is one round, from 0 to 9, of an overwrite, a deletion, new keys and touches of the large values.
func (c *cluster) change(n *rig.Node, round int) {
	c.set(n, rig.Command{Key: fmt.Sprint("changed-", round), Value: "overwritten"})
	c.delete(n, fmt.Sprint("changed-", 10+round))
	c.fill(n, fmt.Sprint("round", round), 8)
	for _, size := range sizes {
		key := fmt.Sprint("large-", size)
		r := c.contents.Records[key]
		r.Expires = distantExpiry + int64(round)*3600
		c.send(n, rig.Command{Verb: "touch", Key: key, TTL: int(r.Expires)}, "TOUCHED")
		c.contents.Records[key] = r
	}
}

// addBallast stores over 32 MiB, from which size on a resumed node serves before it has loaded. The random beginnings
// make a load at the lowest download rate take over six seconds, and are most of the fixture's size.
func (c *cluster) addBallast(n *rig.Node) {
	random := make([]byte, 1500)
	for i := range 270 {
		_, _ = rand.Read(random) // it never fails
		c.set(n, rig.Command{Key: fmt.Sprint("ballast-", i), Value: string(random) + strings.Repeat(".", 125_000)})
	}
}

// readTokens notes the cas tokens, and checks that the source itself serves what the fixture will claim.
func (c *cluster) readTokens(n *rig.Node) {
	for key, want := range c.contents.Records {
		got := c.send(n, rig.Command{Verb: "gets", Key: key}, "VALUE")
		if frozen.Digest(got.Value) != want.Digest || got.Flags != want.Flags {
			c.check(fmt.Errorf("the source serves a wrong record for %s", key))
		}
		want.Token = got.Token
		c.contents.Records[key] = want
	}
}
