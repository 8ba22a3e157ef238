//go:build linux

package e2e

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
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

// library is a client library in one protocol, or a framework with the manual's settings.
type library struct {
	name     string // in the manual
	protocol string // empty if the library has only one
	command  []string
	noMulti  bool
	quiet    string // the verbs that it sends as quiet gets, which wait at a request limit and are never refused
	stalls   bool   // after some failures, it waits for its timeout before it returns
	watches  bool   // it notices the close of an idle connection, and connects again for the next command
	defaults bool   // see withDefaults
}

// timeout returns the library's timeout for a test whose subject is not that timeout.
func (l library) timeout() int {
	if l.defaults {
		return 0
	}
	if l.stalls {
		return 3 * shortTimeout
	}
	return longTimeout
}

func (l library) String() string {
	name := strings.TrimSpace(l.name + " " + l.protocol)
	if l.defaults {
		name += " with its defaults"
	}
	return name
}

func libraries(build string) []library {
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
	return []library{
		{name: "pymemcache", command: python("pymemcache")},
		{name: "python-memcached", command: python("python-memcached"), stalls: true},
		{name: "pylibmc", protocol: "text", command: python("pylibmc-text")},
		{name: "pylibmc", protocol: "binary", command: python("pylibmc-binary"), quiet: "multi"},
		{name: "python-binary-memcached", command: python("bmemcached"), quiet: "multi", stalls: true},
		{name: "PHP memcached", protocol: "text", command: php("memcached", "text")},
		{name: "PHP memcached", protocol: "binary", command: php("memcached", "binary"), quiet: "get multi"},
		{name: "PHP memcache", protocol: "text", command: php("memcache", "ascii")},
		{name: "PHP memcache", protocol: "binary", command: php("memcache", "binary"), quiet: "multi"},
		{name: "Dalli", command: []string{"ruby", "clients/ruby_probe.rb", "dalli"}, quiet: "multi"},
		{name: "Cache::Memcached", command: perl("Cache::Memcached"), stalls: true},
		{name: "Cache::Memcached::Fast", command: perl("Cache::Memcached::Fast")},
		{name: "Memcached::libmemcached", protocol: "text", command: perl("Memcached::libmemcached", "text")},
		{name: "Memcached::libmemcached", protocol: "binary", command: perl("Memcached::libmemcached", "binary"),
			quiet: "get multi"},
		{name: "spymemcached", protocol: "text", command: java("TEXT")},
		{name: "spymemcached", protocol: "binary", command: java("BINARY"), quiet: "multi"},
		{name: "npm memcached", command: npm("memcached"), watches: true},
		{name: "memjs", command: npm("memjs"), watches: true, noMulti: true},
		{name: "gomemcache", command: []string{filepath.Join(build, "gomemcache-probe")}},
	}
}

func frameworks(t *testing.T) []library {
	recipe := func(language string) string { return savedRecipe(t, printed(t, "clients.md", language)) }
	django := []string{"/usr/bin/python3", "clients/python_probe.py"}
	return append([]library{
		{name: "Django cache", command: append(django, "django-cache", recipe("python"))},
		{name: "Django sessions", command: append(django, "django-session", recipe("python")), noMulti: true},
		{name: "Rails sessions", command: []string{"ruby", "clients/ruby_probe.rb", "rails", recipe("ruby")},
			noMulti: true},
		// PHP would try six times to take a lock, each with a timeout of 5 s. A lock that is left must expire soon.
		{name: "PHP sessions", noMulti: true, command: []string{"php", "-c", recipe("ini"),
			"-d", "memcached.sess_lock_retries=0", "-d", "memcached.sess_lock_expire=2",
			"clients/php_probe.php", "session"}},
	}, laravel(t)...)
}

// libraryProbe is a running probe. One goroutine uses it at a time.
type libraryProbe struct {
	library
	t       *testing.T
	index   int
	input   io.Writer
	output  *os.File
	answers *bufio.Reader
	stop    func() // kills the process, which closes its connections
}

// Timeouts of a library, in seconds: one that is the subject of a test, and one that must not expire.
const (
	shortTimeout = 1
	longTimeout  = int(slow / time.Second)
)

func startProbes(t *testing.T, all []library) (probes []*libraryProbe) {
	t.Helper()
	for i, l := range all {
		ctx, cancel := context.WithCancel(t.Context())
		cmd := exec.CommandContext(ctx, l.command[0], l.command[1:]...)
		var log strings.Builder
		cmd.Stderr, cmd.SysProcAttr = &log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		p := &libraryProbe{library: l, t: t, index: i}
		p.stop = sync.OnceFunc(func() {
			cancel()
			_ = cmd.Wait() // reports the kill
			if text := log.String(); t.Failed() && text != "" {
				t.Logf("---- errors of %s\n%s", l, text[max(0, len(text)-500):])
			}
		})
		t.Cleanup(p.stop)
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

// inEach runs f for all probes at once, and ends the test if one fails.
func inEach(t *testing.T, probes []*libraryProbe, f func(*libraryProbe) error) {
	t.Helper()
	var running sync.WaitGroup
	errs := make([]error, len(probes))
	for i, p := range probes {
		running.Go(func() {
			if errs[i] = f(p); errs[i] != nil {
				t.Errorf("%s: %v", p.library, errs[i])
			}
		})
	}
	running.Wait()
	if slices.ContainsFunc(errs, func(err error) bool { return err != nil }) {
		t.FailNow()
	}
}

// key returns a key that no other probe uses, and that is also a valid session ID.
func (p *libraryProbe) key(purpose string) string {
	return fmt.Sprintf("probe%d%s", p.index, strings.ReplaceAll(purpose, " ", ""))
}

// ask runs a command, and returns the first word of the answer and the rest.
func (p *libraryProbe) ask(words ...any) (result, detail string, err error) {
	if _, err := fmt.Fprintln(p.input, words...); err != nil {
		return "", "", err
	}
	if err := p.output.SetReadDeadline(time.Now().Add(2 * slow)); err != nil {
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

// expect runs a command whose answer must start with want, and returns the rest.
func (p *libraryProbe) expect(want string, words ...any) (string, error) {
	result, detail, err := p.ask(words...)
	rest, found := strings.CutPrefix(result+" "+detail, want)
	if err == nil && !found {
		err = fmt.Errorf("%v: got %s %s, want %s", words, result, detail, want)
	}
	return strings.TrimSpace(rest), err
}

// connect gives key the value "old", through a new client that keeps its connection. It returns the key that the
// library has stored. It waits until that works, because the timeouts may be short.
func (p *libraryProbe) connect(key, addr string, timeout int) (storedKey string, err error) {
	for end := time.Now().Add(slow); ; time.Sleep(100 * time.Millisecond) {
		if storedKey, err = p.expect("ok", "open", key, addr, timeout); err != nil {
			return "", err
		}
		if _, err = p.expect("stored", "set", key, "old"); err == nil {
			_, err = p.expect("hit old", "get", key)
		}
		if err == nil || time.Now().After(end) {
			return storedKey, err
		}
	}
}

// storedValue reads a key without a library. It waits while the node cannot answer.
func storedValue(n *node, key string) (string, error) {
	for end := time.Now().Add(slow); ; time.Sleep(100 * time.Millisecond) {
		var found map[string]string
		cl, err := dial(n.client())
		if err == nil {
			found, err = cl.values([]string{key})
			cl.close()
		}
		if err == nil || time.Now().After(end) {
			return found[key], err
		}
	}
}

// libraryRows returns a table row for each library, and one for each protocol only where they differ.
func libraryRows(probes []*libraryProbe, cells func(index int) string) (text string) {
	for i := 0; i < len(probes); i++ {
		p, name := probes[i], probes[i].library.String()
		if i+1 < len(probes) && probes[i+1].name == p.name && cells(i+1) == cells(i) {
			name = p.name
			i++
		}
		text += fmt.Sprintf("| %s | %s |\n", name, cells(i))
	}
	return text
}

// matchManual compares text with the generated part of a page that has the same first line. With UPDATE_DOCS it
// rewrites that part.
func matchManual(t *testing.T, page, text string) {
	t.Helper()
	path := filepath.Join("../../docs", page)
	old, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	header, _, _ := strings.Cut(text, "\n")
	generated := regexp.MustCompile(`(?s)<!-- Generated by UPDATE_DOCS=1 make clients -->\n\n(` +
		regexp.QuoteMeta(header) + `.*?)\n<!-- End -->`)
	at := generated.FindSubmatchIndex(old)
	switch {
	case at == nil:
		t.Fatalf("%s has no generated part that starts with %q", page, header)
	case string(old[at[2]:at[3]]) == text:
	case os.Getenv("UPDATE_DOCS") == "":
		t.Errorf("%s is out of date; run UPDATE_DOCS=1 make clients, and review the text around this:\n%s", page, text)
	default:
		if err := os.WriteFile(path, slices.Concat(old[:at[2]], []byte(text), old[at[3]:]), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}
