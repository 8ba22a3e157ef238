package secure

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/test/securetest"
)

func write(t *testing.T, path string, content []byte) {
	t.Helper()
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, path string) []byte {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return content
}

func TestKeyPairSurvivesBrokenFiles(t *testing.T) {
	ca := securetest.NewCA(t)
	files, next := ca.Issue(t, "first"), ca.Issue(t, "second")
	w, err := WatchKeyPair(File{"CERT", files.CertFile}, File{"KEY", files.KeyFile})
	if err != nil {
		t.Fatal(err)
	}
	cert := read(t, next.CertFile)
	for _, step := range []struct {
		change     func()
		name, want string
	}{
		{func() { write(t, files.CertFile, cert) }, "first", "CERT and KEY: tls: private key does not match"},
		{func() { write(t, files.CertFile, nil) }, "first", "found no certificate"},
		{func() { write(t, files.CertFile, append(bytes.Clone(cert), cert[:200]...)) }, "first", "truncated"},
		{func() { write(t, files.CertFile, make([]byte, MaxFileBytes+1)) }, "first", "CERT: the file is larger"},
		{func() { _ = os.Remove(files.CertFile) }, "first", "CERT: cannot open"},
		{func() { ca.IssueUntil(t, time.Now().Add(-time.Hour), "old").CopyTo(t, files) }, "first", "expired"},
		{func() { next.CopyTo(t, files) }, "second", ""},
		{func() {
			write(t, files.CertFile, append([]byte("\ufeff"), bytes.ReplaceAll(cert, []byte("\n"), []byte("\r\n"))...))
		}, "second", ""},
	} {
		step.change()
		if first, second, third := w.Poll(), w.Poll(), w.Poll(); first || !second || third {
			t.Fatalf("%q: polls reported %v, %v, %v; want a change only in the second", step.want, first, second, third)
		}
		state := w.State()
		if (state.Err == nil) != (step.want == "") || state.Err != nil && !strings.Contains(state.Err.Error(), step.want) {
			t.Errorf("error %v, want %q", state.Err, step.want)
		}
		if leaf := w.Get().Leaf; leaf.Subject.CommonName != step.name || !state.Expires.Equal(leaf.NotAfter) {
			t.Errorf("%q: %s is in use until %v, want %s", step.want, leaf.Subject, state.Expires, step.name)
		}
	}
}

func TestCertPoolTrustsEveryAuthority(t *testing.T) {
	one, two := securetest.NewCA(t), securetest.NewCA(t)
	write(t, one.CertFile, append(read(t, one.CertFile), read(t, two.CertFile)...))
	w, err := WatchCertPool(File{"CA", one.CertFile})
	if err != nil {
		t.Fatal(err)
	}
	want := one.Pool()
	want.AddCert(two.TLS.Leaf)
	if !want.Equal(*w.Get()) {
		t.Error("the pool does not hold both authorities")
	}
	for _, path := range []string{one.KeyFile, t.TempDir(), "a-secret-in-place-of-a-path"} {
		if _, err := WatchCertPool(File{"CA", path}); err == nil || strings.Contains(err.Error(), path) {
			t.Errorf("%s: got %v, want an error without the path", path, err)
		}
	}
}

func TestWatcherSkipsHalfWrittenFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "users")
		write(t, path, []byte("one"))
		var parsed []string
		w, err := Watch(func(contents [][]byte) (string, time.Time, error) {
			parsed = append(parsed, string(contents[0]))
			return string(contents[0]), time.Time{}, nil
		}, File{"USERS", path})
		if err != nil {
			t.Fatal(err)
		}
		var watcher Watcher
		var log bytes.Buffer
		watcher.Add(w)
		ctx, cancel := context.WithCancel(t.Context())
		go func() { _ = watcher.Run(ctx, slog.New(slog.NewTextHandler(&log, nil))) }()
		time.Sleep(PollInterval / 2)
		for _, content := range []string{"t", "tw", "two", "two"} {
			write(t, path, []byte(content))
			time.Sleep(PollInterval)
		}
		_ = os.Remove(path)
		time.Sleep(10 * PollInterval)
		cancel()
		synctest.Wait()
		if got := strings.Join(parsed, " "); got != "one two" || *w.Get() != "two" || watcher.States()[0].Err == nil {
			t.Errorf("parsed %q, using %q, states %v", got, *w.Get(), watcher.States())
		}
		if strings.Count(log.String(), "reloaded a file") != 1 || strings.Count(log.String(), "cannot reload") != 1 {
			t.Errorf("want one reload and one failure in the log:\n%s", &log)
		}
	})
}

func TestThrottleDelaysAndForgives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var throttle Throttle
		guesser, other := Source("[2001:db8::1]:1"), "other"
		for throttle.slot(other) == throttle.slot(guesser) {
			other += "x"
		}
		for range FreeFailures {
			throttle.Fail(guesser)
		}
		if d := throttle.Delay(guesser); d != 0 {
			t.Errorf("delayed by %v after %d failures", d, FreeFailures)
		}
		for range 1000 {
			throttle.Fail(Source("[2001:db8::2]:2"))
		}
		began := time.Now()
		if err := throttle.Wait(t.Context(), guesser); err != nil || time.Since(began) != MaxDelay {
			t.Errorf("waited %v, error %v; want %v", time.Since(began), err, MaxDelay)
		}
		if d := throttle.Delay(other); d != 0 {
			t.Errorf("another source is delayed by %v", d)
		}
		time.Sleep(time.Minute)
		if d := throttle.Delay(guesser); d != 0 {
			t.Errorf("still delayed by %v after a minute", d)
		}
	})
}

func TestDigestIndex(t *testing.T) {
	list := []Digest{DigestOf([]byte("new")), DigestOf([]byte("old"))}
	for secret, want := range map[string]int{"new": 0, "old": 1, "ol": -1, "": -1} {
		d := DigestOf([]byte(secret))
		if got := d.Index(list); got != want || d.Equal(list[0]) != (want == 0) {
			t.Errorf("%q is at %d, want %d", secret, got, want)
		}
	}
}

func TestStartsWithTLSConsumesNothing(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	for sent, want := range map[string]bool{"\x16\x03\x01": true, "get k\r\n": false, "": false} {
		client, err := net.Dial("tcp", ln.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		_, _ = client.Write([]byte(sent))
		_ = client.Close()
		conn, err := ln.Accept()
		if err != nil {
			t.Fatal(err)
		}
		got, err := StartsWithTLS(conn)
		rest, _ := io.ReadAll(conn)
		_ = conn.Close()
		if got != want || string(rest) != sent || errors.Is(err, io.EOF) != (sent == "") {
			t.Errorf("%q: got %v, %v, and then %q", sent, got, err, rest)
		}
	}
}
