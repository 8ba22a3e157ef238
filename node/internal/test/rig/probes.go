//go:build linux

package rig

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// A probe is a program in ./clients that runs commands with a real library, and prints what an application would
// conclude. It reads a command from each line of its input, and answers with one line:
//
//	open KEY ADDRESS SECONDS  ok STORED_KEY    creates a client with that timeout for the later commands on KEY;
//	                                           with 0 seconds, the library keeps all its defaults
//	get KEY                   hit VALUE, miss
//	multi KEY                 hit VALUE, miss  uses the library's multi-get
//	set KEY VALUE [EXPIRY]    stored
//	flush KEY                 ok
//	pool KEY                  ok               runs several gets at once; only for libraries that watch
//	add KEY VALUE             stored, hit      only for Python's libraries
//	incr KEY                  hit NUMBER, miss for those and Laravel
//
// Any command may also end with "error DETAIL", with "hangs" if the library would never return, or with "resends" if
// it keeps sending the command again.

// Library is a client library in one protocol, or a framework with the manual's settings.
type Library struct {
	Name     string // in the manual
	Protocol string // empty if the library has only one
	Command  []string
	NoMulti  bool
	Quiet    string // the verbs that it sends as quiet gets, which wait at a request limit and are never refused
	Stalls   bool   // after some failures, it waits for its timeout before it returns
	Watches  bool   // it notices the close of an idle connection, and connects again for the next command
	Defaults bool   // see withDefaults
}

// Timeout returns the library's timeout for a test whose subject is not that timeout.
func (l Library) Timeout() int {
	if l.Defaults {
		return 0
	}
	if l.Stalls {
		return 3 * ShortTimeout
	}
	return LongTimeout
}

func (l Library) String() string {
	name := strings.TrimSpace(l.Name + " " + l.Protocol)
	if l.Defaults {
		name += " with its defaults"
	}
	return name
}

func Libraries(build string) []Library {
	python := func(name string) []string { return []string{"/usr/bin/python3", "clients/python_probe.py", name} }
	php := func(args ...string) []string { return append([]string{"php", "clients/php_probe.php"}, args...) }
	perl := func(args ...string) []string {
		return append([]string{"/usr/bin/perl", "clients/perl_probe.pl"}, args...)
	}
	java := func(protocol string) []string {
		return []string{"java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC",
			"-cp", build + ":/usr/share/java/spymemcached.jar", "SpymemcachedProbe", protocol}
	}
	npm := func(name string) []string { return []string{"node", filepath.Join(build, "node_probe.js"), name} }
	return []Library{
		{Name: "pymemcache", Command: python("pymemcache")},
		{Name: "python-memcached", Command: python("python-memcached"), Stalls: true},
		{Name: "pylibmc", Protocol: "text", Command: python("pylibmc-text")},
		{Name: "pylibmc", Protocol: "binary", Command: python("pylibmc-binary"), Quiet: "multi"},
		{Name: "python-binary-memcached", Command: python("bmemcached"), Quiet: "multi", Stalls: true},
		{Name: "PHP memcached", Protocol: "text", Command: php("memcached", "text")},
		{Name: "PHP memcached", Protocol: "binary", Command: php("memcached", "binary"), Quiet: "get multi"},
		{Name: "PHP memcache", Protocol: "text", Command: php("memcache", "ascii")},
		{Name: "PHP memcache", Protocol: "binary", Command: php("memcache", "binary"), Quiet: "multi"},
		{Name: "Dalli", Command: []string{"ruby", "clients/ruby_probe.rb", "dalli"}, Quiet: "multi"},
		{Name: "Cache::Memcached", Command: perl("Cache::Memcached"), Stalls: true},
		{Name: "Cache::Memcached::Fast", Command: perl("Cache::Memcached::Fast")},
		{Name: "Memcached::libmemcached", Protocol: "text", Command: perl("Memcached::libmemcached", "text")},
		{Name: "Memcached::libmemcached", Protocol: "binary", Command: perl("Memcached::libmemcached", "binary"),
			Quiet: "get multi"},
		{Name: "spymemcached", Protocol: "text", Command: java("TEXT")},
		{Name: "spymemcached", Protocol: "binary", Command: java("BINARY"), Quiet: "multi"},
		{Name: "npm memcached", Command: npm("memcached"), Watches: true},
		{Name: "memjs", Command: npm("memjs"), Watches: true, NoMulti: true},
		{Name: "gomemcache", Command: []string{filepath.Join(build, "gomemcache-probe")}},
	}
}

func Frameworks(t *testing.T) []Library {
	recipe := func(language string) string { return SavedRecipe(t, Printed(t, "clients.md", language)) }
	django := []string{"/usr/bin/python3", "clients/python_probe.py"}
	return append([]Library{
		{Name: "Django cache", Command: append(django, "django-cache", recipe("python"))},
		{Name: "Django sessions", Command: append(django, "django-session", recipe("python")), NoMulti: true},
		{Name: "Rails sessions", Command: []string{"ruby", "clients/ruby_probe.rb", "rails", recipe("ruby")},
			NoMulti: true},
		// PHP would try six times to take a lock, each with a timeout of 5 s. A lock that is left must expire soon.
		{Name: "PHP sessions", NoMulti: true, Command: []string{"php", "-c", recipe("ini"),
			"-d", "memcached.sess_lock_retries=0", "-d", "memcached.sess_lock_expire=2",
			"clients/php_probe.php", "session"}},
	}, Laravel(t)...)
}

// LibraryProbe is a running probe. One goroutine uses it at a time.
type LibraryProbe struct {
	Library
	T       *testing.T
	Index   int
	input   io.Writer
	output  *os.File
	answers *bufio.Reader
	Stop    func() // kills the process, which closes its connections
}

// Timeouts of a library, in seconds: one that is the subject of a test, and one that must not expire.
const (
	ShortTimeout = 1
	LongTimeout  = int(Slow / time.Second)
)

func StartProbes(t *testing.T, all []Library) (probes []*LibraryProbe) {
	t.Helper()
	for i, l := range all {
		ctx, cancel := context.WithCancel(t.Context())
		cmd := exec.CommandContext(ctx, l.Command[0], l.Command[1:]...)
		var log strings.Builder
		cmd.Stderr, cmd.SysProcAttr = &log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		p := &LibraryProbe{Library: l, T: t, Index: i}
		p.Stop = sync.OnceFunc(func() {
			cancel()
			_ = cmd.Wait() // reports the kill
			if text := log.String(); t.Failed() && text != "" {
				t.Logf("---- errors of %s\n%s", l, text[max(0, len(text)-500):])
			}
		})
		t.Cleanup(p.Stop)
		var err error
		if p.input, err = cmd.StdinPipe(); err != nil {
			t.Fatal(err)
		}
		output, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		p.output, p.answers = output.(*os.File), bufio.NewReader(output)
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		probes = append(probes, p)
	}
	return probes
}

// Key returns a key that no other probe uses, and that is also a valid session ID.
func (p *LibraryProbe) Key(purpose string) string {
	return fmt.Sprintf("probe%d%s", p.Index, strings.ReplaceAll(purpose, " ", ""))
}

// Ask runs a command, and returns the first word of the answer and the rest.
func (p *LibraryProbe) Ask(words ...any) (result, detail string, err error) {
	if _, err := fmt.Fprintln(p.input, words...); err != nil {
		return "", "", err
	}
	if err := p.output.SetReadDeadline(time.Now().Add(2 * Slow)); err != nil {
		return "", "", err
	}
	line, err := p.answers.ReadString('\n')
	if err != nil {
		return "", "", fmt.Errorf("no answer to %v: %w", words, err)
	}
	result, detail, _ = strings.Cut(strings.TrimSpace(line), " ")
	if !slices.Contains([]string{"ok", "hit", "miss", "stored", "error", "hangs", "resends"}, result) {
		return "", "", fmt.Errorf("the answer to %v is %q", words, line)
	}
	return result, detail, nil
}

// Expect runs a command whose answer must start with want, and returns the rest.
func (p *LibraryProbe) Expect(want string, words ...any) (string, error) {
	result, detail, err := p.Ask(words...)
	rest, found := strings.CutPrefix(result+" "+detail, want)
	if err == nil && !found {
		err = fmt.Errorf("%v: got %s %s, want %s", words, result, detail, want)
	}
	return strings.TrimSpace(rest), err
}

// Connect gives key the value "old", through a new client that keeps its connection. It returns the key that the
// library has stored. It waits until that works, because the timeouts may be short.
func (p *LibraryProbe) Connect(key, addr string, timeout int) (storedKey string, err error) {
	for end := time.Now().Add(Slow); ; time.Sleep(100 * time.Millisecond) {
		if storedKey, err = p.Expect("ok", "open", key, addr, timeout); err != nil {
			return "", err
		}
		if _, err = p.Expect("stored", "set", key, "old"); err == nil {
			_, err = p.Expect("hit old", "get", key)
		}
		if err == nil || time.Now().After(end) {
			return storedKey, err
		}
	}
}
