//go:build linux && (amd64 || arm64)

package e2e

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

const poolClient = "the pool"

// pool keeps connections open while they are idle. After an ordinary close, its next noreply write would vanish.
func (tr *trial) pool(t *turn) {
	tr.inParallel(poolClient, t, 3, func(c *trialClient, _ int) {
		c.direct = true
		for tr.afterUpgrade() && c.next(time.Second) {
			if c.conn != nil {
				_ = c.conn.nc.SetDeadline(time.Now().Add(time.Millisecond)) // the read fails too
				_, err := c.conn.in.Peek(1)
				if errors.Is(err, io.EOF) && !c.conn.awaitReset() {
					tr.report(ruleResets, "",
						fmt.Sprintf("%v has not reset an idle connection", c.conn.nc.RemoteAddr()))
				}
				if !errors.Is(err, os.ErrDeadlineExceeded) {
					c.disconnect()
				}
			}
			if !c.acknowledged(c.drawCommand(trialKey("pool", c.IntN(20)))) {
				c.disconnect()
			}
		}
	})
}

// scripts uses the data commands, and believes their exit codes.
func (tr *trial) scripts(t *turn) {
	tr.inParallel("a script", t, 1, func(c *trialClient, _ int) {
		for tr.afterUpgrade() && c.next(300*time.Millisecond) {
			q := command{verb: pick(c.Rand, "get", "get", "get", "set", "set"), key: trialKey("script", c.IntN(4))}
			if q.verb == "set" && c.chance(.1) {
				q.verb = "delete"
			}
			run := kaiRun{command: q.verb, args: []string{q.key, "--server", c.address()}, quiet: true}
			if q.verb == "set" {
				q.value, q.flags = c.newValue(50), c.Uint32()
				run.stdin, run.args = q.value, append(run.args, fmt.Sprint("--flags=", q.flags))
			}
			run, r := tr.execute(run), reply{fate: unknown}
			switch {
			case run.code == 0 && q.verb == "get":
				r = reply{word: "VALUE", value: run.stdout}
			case run.code == 0:
				r = successOf(q)
			case run.code == 1 && q.verb == "get":
				r = missOf(q)
			}
			c.record(q, r, run.period)
		}
	})
}

const tenantWorkers = 4

var tenantRules = fmt.Sprintf(`tenant:%s
prefix tenant tenant:
limit tenant connections %d
limit tenant requests 100
limit tenant storage 1MiB
`, trialPassword, tenantWorkers)

// tenant is a user with limits, whose workers connect for each request. They may be refused only for their storage.
func (tr *trial) tenant(t *turn) {
	// A node may go on counting a connection that its client has given up, for as long as the node is held up.
	var excusedUntil atomic.Int64
	tr.inParallel("the tenant", t, tenantWorkers, func(c *trialClient, _ int) {
		c.user, c.direct = "tenant", true
		for tr.afterUpgrade() && c.next(5*time.Millisecond) {
			began := tr.now()
			c.refusal = ""
			for _, r := range c.run(c.drawCommand(trialKey("tenant", c.IntN(1000)))) {
				c.refusal = r.why
			}
			c.disconnect()
			if tr.now() > began+time.Second {
				excusedUntil.Store(int64(tr.now() + 30*time.Second))
			}
			limited := strings.Contains(c.refusal, "the user has") && !strings.Contains(c.refusal, "stor")
			if limited && tr.now() > time.Duration(excusedUntil.Load()) {
				tr.report(ruleLimits, c.refusal, c.refusal)
			}
		}
	})
}

// application is a running library or framework.
type application struct {
	*libraryProbe
	tr *trial
}

func (tr *trial) startApplication(all []library, name string) application {
	l := all[slices.IndexFunc(all, func(l library) bool { return l.name == name })]
	return application{startProbes(tr.t, []library{l})[0], tr}
}

func (a application) run(words ...any) (result, detail string) {
	result, detail, err := a.ask(words...)
	a.tr.must(err)
	return result, detail
}

// open creates the client for a key.
func (a application) open(key, address string) {
	if result, detail := a.run("open", key, address, int(trialPatience.Seconds())); result != "ok" {
		a.tr.must(fmt.Errorf("%v cannot be used; make trials installs it: %s", a.library, detail))
	}
}

func (tr *trial) pymemcache(t *turn) {
	app := tr.startApplication(libraries(""), "pymemcache")
	tr.useLibrary(t, app, 0, func(i int) string { return trialKey("library", i) })
}

// counterReplies translates a probe's command and answer.
var counterReplies = map[string]string{
	"incr hit": "NUMBER", "incr miss": "NOT_FOUND", "add stored": "STORED", "add hit": "NOT_STORED",
}

// counters has two processes count requests in windows of five seconds, as a rate limiter does.
func (tr *trial) counters(t *turn) {
	tr.inParallel("a counter", t, 2, func(c *trialClient, _ int) {
		app, key := tr.startApplication(libraries(""), "pymemcache"), ""
		defer app.stop()
		c.textOnly = true
		send := func(q command) reply {
			call := tr.now()
			result, number := app.run(q.verb, q.key, q.value)
			r := reply{word: counterReplies[q.verb+" "+result]}
			r.number, _ = strconv.ParseUint(number, 10, 64) // other answers have none
			if r.word == "" {
				r = reply{fate: unknown}
				defer time.Sleep(time.Second) // each such command doubles the search for an order
			}
			c.recordContended(q, r, period{call, tr.now()})
			return r
		}
		for tr.afterUpgrade() && c.next(30*time.Millisecond) {
			if current := trialKey("counter", int(tr.now()/(5*time.Second))); current != key {
				key = current
				app.open(key, c.address())
			}
			if send(command{verb: "incr", key: key, delta: 1}).word == "NOT_FOUND" {
				send(command{verb: "add", key: key, value: "1"})
			}
		}
	})
}

// phpSessionPrefix marks the registers of sessions, which PHP stores under other keys and in its own format.
const phpSessionPrefix = "php"

// phpSessionTTL is the default of session.gc_maxlifetime, with which PHP stores a session.
const phpSessionTTL = 1440

// phpSessions locks a session, reads it, and writes it back, as each page of a site does.
func (tr *trial) phpSessions(t *turn) {
	app := tr.startApplication(frameworks(tr.t), "PHP sessions")
	tr.useLibrary(t, app, phpSessionTTL, func(i int) string { return fmt.Sprint(phpSessionPrefix, i, keyMark) })
}

// useLibrary reads and writes keys in turn with a real library, and records what an application would conclude.
// The library gives its values a lifetime of ttl seconds.
func (tr *trial) useLibrary(t *turn, app application, ttl int, key func(int) string) {
	defer app.stop()
	opened := map[string]bool{}
	tr.inParallel(app.name, t, 1, func(c *trialClient, _ int) {
		c.textOnly = app.name == "pymemcache" // PHP's sessions use the binary protocol, which the proxy lacks
		for tr.afterUpgrade() && c.next(30*time.Millisecond) {
			k := key(c.IntN(10))
			if !opened[k] || c.chance(.05) {
				app.open(k, c.address())
				opened[k] = true
			}
			call := tr.now()
			result, value := app.run("get", k)
			answers := map[string]reply{"hit": {word: "VALUE", value: value}, "miss": {word: "END"}}
			if _, answered := answers[result]; !answered {
				continue
			}
			c.record(command{verb: "get", key: k}, answers[result], period{call, tr.now()})
			set, r := command{verb: "set", key: k, value: c.newValue(40), ttl: ttl}, reply{fate: unknown}
			call = tr.now()
			if result, _ = app.run("set", k, set.value); result == "stored" {
				r = successOf(set)
			}
			c.record(set, r, period{call, tr.now()})
		}
	})
}
