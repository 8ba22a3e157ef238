//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// The failures that each library meets.
const (
	noQuorum      = "no quorum"
	overLimit     = "limit"
	noQuorumClose = "no quorum close"
	limitClose    = "limit close"
	timedOut      = "timeout"
	crashed       = "crash"
)

// sightings holds, for one library and each failure, what the application saw other than an error or a true result.
type sightings map[string][]string

func (s sightings) add(failure, verb, result string) {
	seen := map[string]string{"get miss": "miss", "get empty": "empty value", "set stored": "lost write",
		"multi miss": "multi-get miss", "multi empty": "multi-get empty"}
	if result == "hangs" || result == "resends" {
		s[failure] = append(s[failure], result)
	} else if text, ok := seen[verb+" "+result]; ok {
		s[failure] = append(s[failure], text)
	}
}

// cell describes the sightings of some failures together.
func (s sightings) cell(failures ...string) string {
	var all []string
	for _, failure := range failures {
		all = append(all, s[failure]...)
	}
	if slices.Contains(all, "miss") { // says enough about reads
		all = slices.DeleteFunc(all, func(text string) bool { return text == "multi-get miss" })
	}
	if len(all) == 0 {
		return "error"
	}
	slices.Sort(all)
	return "**" + strings.Join(slices.Compact(all), ", ") + "**"
}

// errorTrial lets every library meet each failure. Node a replies with errors, and node b closes the connection.
type errorTrial struct {
	*cluster
	probes []*rig.LibraryProbe
	seen   []sightings // by the index of the probe
}

// TestClientsSeeErrors records what an application concludes when a command fails, and compares that with the table
// in docs/clients.md.
func TestClientsSeeErrors(t *testing.T) {
	all := append(rig.Libraries(clientsBuild(t)), rig.Frameworks(t)...)
	users := filepath.Join(t.TempDir(), "users")
	rig.ReplaceFile(t, users, limitedUsers(len(all)))
	c := prepare(t, 2, "KAI_PARTITIONS=16", "KAI_EXPIRATION=true", "KAI_REQUEST_TIMEOUT=500ms",
		"KAI_AUTH_FILE="+users, "KAI_AUTH_MODE=optional")
	a, b := c.Nodes[0], c.Nodes[1]
	b.Env = append(slices.Clone(b.Env), "KAI_ERRORS=close")
	tr := &errorTrial{cluster: c, probes: rig.StartProbes(t, all)}
	for range all {
		tr.seen = append(tr.seen, sightings{})
	}
	c.found().MustServe()

	tr.meetLimit(overLimit, "reply")
	tr.meetLimit(limitClose, "close")
	tr.meet(timedOut, a, rig.ShortTimeout, a.Pause)
	c.Again()
	tr.meet(noQuorum, a, rig.LongTimeout, b.Kill)
	c.Again()
	tr.meet(noQuorumClose, b, rig.LongTimeout, a.Kill)
	c.Again()
	tr.meet(crashed, a, 3*rig.ShortTimeout, a.Kill)

	matchManual(t, "clients.md", tr.table())
	tr.checkRecipes()
}

// verbs returns the commands to try. The write is last, so that a framework still has that session open afterwards.
func verbs(p *rig.LibraryProbe) []string {
	if p.NoMulti {
		return []string{"get", "set"}
	}
	return []string{"get", "multi", "set"}
}

// try runs a verb on its key. A set stores value.
func try(p *rig.LibraryProbe, failure, verb, value string) (result string, err error) {
	words := []any{verb, p.Key(failure + verb)}
	if verb == "set" {
		words = append(words, value)
	}
	result, detail, err := p.Ask(words...)
	if result != "hit" {
		p.T.Logf("%s, %s, %s: %s %.150s", p.Library, failure, verb, result, detail)
	}
	if result == "hit" && detail == "" {
		return "empty", nil
	}
	if err == nil && result == "hit" && detail != "old" {
		err = fmt.Errorf("%s returned %q, which was never stored", verb, detail)
	}
	return result, err
}

// meet connects every library to n, and then causes a failure that no command can survive. Each command runs twice,
// because some libraries report only the first failure, and then skip the server.
func (tr *errorTrial) meet(failure string, n *rig.Node, timeout int, cause func()) {
	inEach(tr.T, tr.probes, func(p *rig.LibraryProbe) error {
		for _, verb := range verbs(p) {
			if _, err := p.Connect(p.Key(failure+verb), n.Client(), min(timeout, p.Timeout())); err != nil {
				return err
			}
		}
		if failure == noQuorumClose && p.Name == "PHP memcache" {
			// At a reset, its binary protocol parses the previous reply again. That matters if it was a write's.
			_, err := p.Expect("stored", "set", p.Key(failure+"set"), "old")
			return err
		}
		return nil
	})
	cause()
	inEach(tr.T, tr.probes, func(p *rig.LibraryProbe) error {
		tries := 2
		if failure == timedOut && p.Name == "PHP sessions" { // its timeout is fixed at 5 s, and it keeps no connection
			tries = 1
		}
		for _, verb := range slices.Backward(verbs(p)) {
			for range tries {
				result, err := try(p, failure, verb, "new")
				if err != nil || result == "hit" {
					return errors.Join(err, fmt.Errorf("%s during %s: got %q", verb, failure, result))
				}
				tr.seen[p.Index].add(failure, verb, result)
			}
		}
		return nil
	})
}

func limitedUser(index int, mode string) string { return fmt.Sprintf("%s%d", mode, index) }

// limitedUsers gives each library two users, whose next request is always further away than the request timeout.
func limitedUsers(count int) string {
	var file strings.Builder
	for i := range count {
		for _, mode := range []string{"reply", "close"} {
			fmt.Fprintf(&file, "%s:%s\nlimit %[1]s requests 1\nerrors %[1]s %[3]s\n",
				limitedUser(i, mode), relayPassword, mode)
		}
	}
	return file.String()
}

// meetLimit repeats each command as a user with a request limit, until the node has refused it. Quiet gets,
// which wait instead, run three times.
func (tr *errorTrial) meetLimit(failure, mode string) {
	n := tr.Nodes[0]
	inEach(tr.T, tr.probes, func(p *rig.LibraryProbe) error {
		relay, err := startLoginRelay(n, limitedUser(p.Index, mode))
		if err != nil {
			return err
		}
		defer relay.close()
		for _, verb := range verbs(p) {
			storedKey, err := p.Connect(p.Key(failure+verb), n.Client(), rig.LongTimeout)
			if err != nil {
				return err
			}
			result, err := exceedLimit(n, p, relay, failure, verb, storedKey)
			if err != nil {
				return err
			}
			tr.seen[p.Index].add(failure, verb, result)
		}
		return nil
	})
}

// exceedLimit returns the result of the first command that the node refuses. A write that is reported as stored, and
// is, gives "ok".
func exceedLimit(n *rig.Node, p *rig.LibraryProbe, relay *loginRelay, failure, verb, storedKey string) (string, error) {
	refusals := func() (float64, error) {
		all, err := n.Labelled("kai_user_refusals_total")
		return all[fmt.Sprintf(`cause="user_requests",user=%q`, relay.user)], err
	}
	before, err := refusals()
	if err != nil {
		return "", err
	}
	result, hits := "", 0
	for i, end := 0, time.Now().Add(rig.Slow); time.Now().Before(end); i++ {
		if result != "hit" && result != "ok" { // at first, and after a timeout on a busy machine
			if _, err := p.Expect("ok", "open", p.Key(failure+verb), relay.addr(), p.Timeout()); err != nil {
				return "", err
			}
		}
		value := fmt.Sprint("new", i)
		if result, err = try(p, failure, verb, value); err != nil {
			return "", err
		}
		if result == "stored" {
			if stored, err := storedValue(n, storedKey); err != nil {
				return "", err
			} else if strings.Contains(stored, value) {
				result = "ok"
			}
		}
		if result == "hit" {
			hits++
		}
		if now, err := refusals(); err != nil || now > before || hits == 3 && strings.Contains(p.Quiet, verb) {
			return result, err
		}
	}
	return "", fmt.Errorf("no %s was refused", verb)
}

func (tr *errorTrial) table() string {
	cells := func(i int) string {
		s := tr.seen[i]
		return strings.Join([]string{s.cell(noQuorum, overLimit), s.cell(noQuorumClose, limitClose),
			s.cell(timedOut), s.cell(crashed)}, " | ")
	}
	return "| Library | No quorum, or a limit | The same with `close` | Its own timeout | Node crashed |\n" +
		"|---|---|---|---|---|\n" + libraryRows(tr.probes, cells)
}

// checkRecipes holds the manual to its advice, which a regenerated table must not contradict.
func (tr *errorTrial) checkRecipes() {
	replies, closes := []string{noQuorum, overLimit}, []string{noQuorumClose, limitClose}
	advice := map[string][]string{
		"pymemcache": replies, "spymemcached text": replies, "memjs": replies, "gomemcache": replies,
		"Django cache": replies, "Django sessions": replies, "Rails sessions": replies,
		"PHP memcached text": closes, "PHP memcached binary": closes, "spymemcached binary": closes,
		"PHP sessions": closes,
		"Laravel text": slices.Concat(replies, closes), "Laravel binary": slices.Concat(replies, closes),
	}
	singleGets := map[string][]string{
		"Dalli": replies, "pylibmc text": closes, "pylibmc binary": closes,
		"Memcached::libmemcached text": closes, "Memcached::libmemcached binary": closes,
	}
	for _, p := range tr.probes {
		name := p.Library.String()
		if advice[name] == nil && singleGets[name] == nil {
			continue
		}
		for _, failure := range slices.Concat(advice[name], singleGets[name], []string{timedOut, crashed}) {
			for _, seen := range tr.seen[p.Index][failure] {
				if advice[name] != nil || !strings.HasPrefix(seen, "multi-get") {
					tr.T.Errorf("with the manual's settings, %s hides a failure (%s): %s", name, failure, seen)
				}
			}
		}
	}
}
