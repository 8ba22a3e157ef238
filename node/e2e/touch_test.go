//go:build linux

package e2e

import (
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// sessions are large values whose expiry is changed by touches.
type sessions struct {
	values map[string]string
	hours  int // that they have left
}

func (c *cluster) storeSessions() *sessions {
	c.T.Helper()
	s, cl := &sessions{values: map[string]string{}}, c.Client(0)
	for _, size := range []int{4 << 10, 100_000, 1_000_000} {
		var value strings.Builder
		for value.Len() < size {
			value.WriteString(rand.Text())
		}
		key := fmt.Sprint("session", size)
		s.values[key] = value.String()
		must(c.T, cl, "STORED", rig.Command{Verb: "set", Key: key, Value: s.values[key]})
	}
	return s
}

// ask sends a request that may be repeated, until its reply is a line with the prefix. It returns the rest.
func (s *sessions) ask(c *cluster, request, prefix string) (rest string) {
	c.T.Helper()
	cl := c.Client(0)
	rig.Eventually(c.T, rig.Slow, request, func() error {
		if err := cl.Conn.SetDeadline(time.Now().Add(rig.Patience)); err != nil {
			return err
		}
		if _, err := fmt.Fprintf(cl.Conn, "%s\r\n", request); err != nil {
			return err
		}
		line, err := cl.Line()
		var ok bool
		if rest, ok = strings.CutPrefix(line, prefix); !ok {
			return errors.Join(err, errors.New(line))
		}
		return nil
	})
	return rest
}

// touch extends the sessions by an hour.
func (s *sessions) touch(c *cluster) {
	c.T.Helper()
	s.hours++
	for key := range s.values {
		s.ask(c, fmt.Sprint("touch ", key, " ", s.hours*3600), "TOUCHED")
	}
}

// touchWithoutValues is touch, and fails unless a quorum of the nodes logs less than the largest value.
func (s *sessions) touchWithoutValues(c *cluster) {
	c.T.Helper()
	logged := func() (bytes []int64) {
		for _, n := range c.Nodes {
			b, err := n.Metric("kai_store_log_bytes_total")
			if err != nil {
				c.T.Fatal(err)
			}
			bytes = append(bytes, b)
		}
		return bytes
	}
	before, spared := logged(), 0
	s.touch(c)
	for i, after := range logged() {
		if after-before[i] < 1_000_000 {
			spared++
		}
	}
	if spared < 2 {
		c.T.Fatal("the touches have rewritten their values")
	}
}

// check expects the values, and the expiry of the last touch.
func (s *sessions) check(c *cluster) {
	c.T.Helper()
	for key, value := range s.values {
		mustGet(c.T, c.Client(0), key, value)
		left, err := time.ParseDuration(s.ask(c, "mg "+key+" t", "HD t") + "s")
		if want := time.Duration(s.hours) * time.Hour; err != nil || left.Round(time.Hour) != want {
			c.T.Fatalf("%s expires in %v, want %v: %v", key, left, want, err)
		}
	}
}

// TestBackupOfTouchedValues follows touches through a snapshot, its next layer, the log and two resumes.
func TestBackupOfTouchedValues(t *testing.T) {
	bucket := "file://" + t.TempDir()
	t.Setenv("KAI_BACKUP_URL", bucket)
	c := hibernating(t, 3, bucket, withLog("KAI_EXPIRATION=true")...)
	c.awaitVersion(latestVersion, 0)
	restores := func(s *sessions, from ...string) {
		t.Helper()
		other := start(t, 1, "KAI_PARTITIONS=4", "KAI_EXPIRATION=true", "KAI_BACKUP_URL=")
		other.MustKai(append([]string{"backup", "restore", "--admin", other.Nodes[0].Admin()}, from...)...)
		s.check(other)
		other.destroy()
	}
	s := c.storeSessions()
	c.killAndStart()
	for range 2 {
		s.touchWithoutValues(c)
		c.killAndStart()
		s.check(c)
		c.MustKai("backup", "create", "--admin", c.Nodes[0].Admin())
		restores(s, "latest")
	}

	s.touch(c)
	c.awaitRecoveryPoint(c.Nodes[0], time.Now())
	restores(s, "--time", "latest")

	c.withLargeBallast()
	s.touch(c)
	c.hibernate(3)
	c.destroy()
	c.startSlowly()
	s.check(c)
	s.touch(c) // the stores do not have the values yet
	c.mustBeLoading()
	c.killAndStart()
	s.check(c)

	s.touch(c)
	c.hibernate(3)
	c.destroy()
	c.MustStart(c.Nodes...)
	c.mustBeGeneration(3)
	s.check(c)
}

// killAndStart has all nodes replay their logs into their tables, where a touched record is a shared pointer.
func (c *cluster) killAndStart() {
	c.T.Helper()
	for _, n := range c.Nodes {
		n.Kill()
	}
	c.MustStart(c.Nodes...)
	c.MustServe()
	c.awaitVersion(latestVersion, 0)
}
