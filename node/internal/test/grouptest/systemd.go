//go:build linux

package grouptest

import (
	"context"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// service is the state of kai.service.
type service struct {
	job    sync.Mutex
	active context.Context // nil before the first start
	stop   context.CancelFunc
	ended  sync.WaitGroup

	restarts atomic.Int32 // automatic ones, since the last start by a command
}

// unit has the directives of a unit's section [Service].
type unit map[string]string

// knownDirectives are those that the mock follows, and the last two, which it may ignore.
const knownDirectives = `ExecStartPre ExecStart ExecStop Restart RestartSec SuccessExitStatus RestartForceExitStatus
	RestartPreventExitStatus TimeoutStopSec OOMScoreAdjust`

func (i *Instance) systemctl(c *call) (code int) {
	if c.is("systemctl daemon-reload", "systemctl enable --now docker") {
		return 0
	}
	if c.is("systemctl show --value -p NRestarts kai") {
		return c.print(strconv.Itoa(int(i.service.restarts.Load())))
	}
	stops := c.is("systemctl stop kai", "systemctl restart kai")
	starts := c.is("systemctl start kai", "systemctl restart kai", "systemctl enable --now kai")
	if !stops && !starts {
		return i.unknown("the command", c.args...)
	}
	text, err := os.ReadFile(i.root + "/etc/systemd/system/kai.service")
	if err != nil {
		return c.fail(5, "Unit kai.service not found.")
	}
	s := &i.service
	s.job.Lock()
	defer s.job.Unlock()
	if stops && s.active != nil {
		s.stop()
		s.ended.Wait()
	}
	if starts && (s.active == nil || s.active.Err() != nil) {
		active, stop := context.WithCancel(i.powered)
		s.active, s.stop = active, stop
		s.restarts.Store(0)
		s.ended.Add(1)
		i.running.Go(func() {
			defer s.ended.Done()
			defer stop()
			i.supervise(active, i.parseUnit(string(text)))
		})
	}
	return 0
}

func (i *Instance) parseUnit(text string) unit {
	_, section, _ := strings.Cut(text, "[Service]\n")
	section, _, _ = strings.Cut(section, "\n[")
	u := unit{}
	for line := range strings.Lines(section) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		if name == "" || name[0] == '#' {
			continue
		}
		if u[name] != "" || !slices.Contains(strings.Fields(knownDirectives), name) {
			i.unknown("the directive", line)
		}
		u[name] = value
	}
	return u
}

// supervise runs the unit until it is stopped, or ends in a way that does not restart it.
func (i *Instance) supervise(active context.Context, u unit) {
	pause, err := time.ParseDuration(u["RestartSec"] + "s")
	if err != nil {
		i.unknown("RestartSec", u["RestartSec"])
		return
	}
	for active.Err() == nil && u.restartsAfter(i.runUnit(active, u)) {
		select {
		case <-active.Done():
		case <-time.After(pause):
			i.service.restarts.Add(1)
		}
	}
}

// runUnit returns the first exit code that is not 0. Like systemd, it also runs ExecStop after a successful exit, and
// then kills what remains.
func (i *Instance) runUnit(active context.Context, u unit) (code int) {
	if code = i.runDirective(active, u["ExecStartPre"]); code != 0 || active.Err() != nil {
		return code
	}
	main, kill := context.WithCancel(i.powered)
	defer kill()
	exited := make(chan int)
	go func() { exited <- i.runDirective(main, u["ExecStart"]) }()
	select {
	case <-active.Done():
		i.runDirective(i.powered, u["ExecStop"])
		kill()
		return <-exited
	case code = <-exited:
	}
	if code != 0 {
		return code
	}
	return i.runDirective(i.powered, u["ExecStop"])
}

func (i *Instance) runDirective(ctx context.Context, line string) (code int) {
	line, mayFail := strings.CutPrefix(line, "-")
	code = i.runLogged(ctx, "/bin/bash", "-c", "exec "+line)
	if mayFail {
		return 0
	}
	return code
}

func (u unit) restartsAfter(code int) bool {
	lists := func(name string) bool { return slices.Contains(strings.Fields(u[name]), strconv.Itoa(code)) }
	switch {
	case lists("RestartPreventExitStatus"):
		return false
	case lists("RestartForceExitStatus"), u["Restart"] == "always":
		return true
	}
	return u["Restart"] == "on-failure" && code != 0 && !lists("SuccessExitStatus")
}
