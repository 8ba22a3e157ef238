// Command kai runs and manages Kai nodes. Run kai --help.
package main

import (
	"context"
	"io"
	"net/netip"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"kai/node"
	"kai/node/internal/cli/progress"
	"kai/node/internal/cli/systemd"
	"kai/node/internal/host/config"
)

// version of the build; the Makefile and the Dockerfile set it.
var version = "dev"

func main() {
	ctx, cancel := context.WithCancel(context.Background())
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, stops()...)
	stoppedBy := make(chan os.Signal, 1)
	stop := func(s os.Signal) {
		stoppedBy <- s
		cancel()
	}
	go stopOnSignal(signals, time.Now, stop, os.Exit)
	executable, _ := os.Executable() // it is unknown only without /proc, where systemd does not run either
	a := app{
		stdin: os.Stdin, stdout: os.Stdout, stderr: os.Stderr,
		environ: environ(os.Environ()), version: buildVersion(version),
		terminal: progress.IsTerminal(os.Stdout), size: func() (rows, columns int) { return progress.TerminalSize(os.Stdout) },
		run: node.Run, interfaces: config.InterfaceAddrs, stoppedBy: stoppedBy, executable: executable, setenv: os.Setenv,
		journal: systemd.IsJournal(os.Stderr, os.Getenv("JOURNAL_STREAM")),
	}
	os.Exit(a.main(ctx, os.Args[1:]))
}

// app is the command with everything it touches, so that tests can hold it.
type app struct {
	stdin          io.Reader
	stdout, stderr io.Writer
	environ        map[string]string
	version        string
	terminal       bool                       // stdout is one
	size           func() (rows, columns int) // of the terminal; 0 if they are not known
	run            runFunc
	interfaces     func() ([]netip.Addr, error)
	stoppedBy      <-chan os.Signal // has the first signal before the command's context ends
	executable     string           // the path of this program, without symbolic links
	setenv         func(name, value string) error
	journal        bool // stderr goes to systemd's journal
}

// stops are the signals that end a node. SIGHUP is one, since a terminal that is closed sends it; not under nohup, which Notify would undo.
func stops() []os.Signal {
	all := []os.Signal{syscall.SIGINT, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) {
		all = append(all, syscall.SIGHUP)
	}
	return all
}

var signalNames = map[os.Signal]string{syscall.SIGINT: "SIGINT", syscall.SIGTERM: "SIGTERM", syscall.SIGHUP: "SIGHUP"}

// echo is how soon after the first a signal counts as the same one: a supervisor that signals the
// process group and its parent, which passes it on (timeout make run), sends two at once.
const echo = 500 * time.Millisecond

// stopOnSignal cancels at the first signal and ends the process at the second, with the code a shell
// gives for a process ended by that signal. It returns after exit, or when signals is closed.
func stopOnSignal(signals <-chan os.Signal, now func() time.Time, cancel func(os.Signal), exit func(int)) {
	cancel(<-signals)
	first := now()
	for s := range signals {
		if now().Sub(first) < echo {
			continue
		}
		code := exitFailure
		if number, ok := s.(syscall.Signal); ok {
			code = 128 + int(number)
		}
		exit(code)
		return
	}
}

func environ(list []string) map[string]string {
	m := make(map[string]string, len(list))
	for _, one := range list {
		if name, value, ok := strings.Cut(one, "="); ok {
			m[name] = value
		}
	}
	return m
}
