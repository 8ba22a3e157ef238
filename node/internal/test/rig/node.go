//go:build linux

package rig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Node is one kai process, and what it needs to be started again as the same node.
type Node struct {
	Name  string
	IP    string
	Data  string     // directory
	Log   string     // file; every start appends
	Env   []string   // KAI_ settings
	Wrap  []string   // command in front of the binary, such as nsenter; it must exec
	Files []*os.File // passed from descriptor 3 on
	Bin   string     // another build's; empty: this one's
	Box   *box       // nil: a process of this machine

	mu   sync.Mutex
	Proc *Process // nil when not running
}

// Process is one run of a node.
type Process struct {
	Cmd  *exec.Cmd
	Box  string // name of the container that cmd waits for; empty: cmd is the node
	Done chan struct{}
	Err  error // of Wait; read it after done
}

// Send sends a signal; the process may have ended meanwhile.
func (p *Process) Send(s syscall.Signal) {
	if p.Box == "" {
		_ = p.Cmd.Process.Signal(s)
	} else if s != 0 {
		_ = exec.Command("docker", "kill", "--signal", strconv.Itoa(int(s)), p.Box).Run()
	}
}

// Client, Gossip and Admin return the addresses of the node's ports.
func (n *Node) Client() string { return n.IP + ":11211" }
func (n *Node) Gossip() string { return n.IP + ":11213" }
func (n *Node) Admin() string  { return n.IP + ":11214" }

// Start runs the node; more settings override its own for this run. It does not wait for readiness.
func (n *Node) Start(more ...string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.Proc != nil {
		return fmt.Errorf("node %s runs already", n.Name)
	}
	log, err := os.OpenFile(n.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }()
	p := &Process{Done: make(chan struct{})}
	if n.Box != nil {
		p.Cmd, p.Box = n.Box.command(n, slices.Concat(n.defaults(), n.Env, more)), n.Box.named(n)
	} else {
		args := append(append([]string{}, n.Wrap...), cmp.Or(n.Bin, os.Getenv("KAI_E2E_BIN")), "node")
		p.Cmd = exec.Command(args[0], args[1:]...)
		p.Cmd.Env = slices.Concat(Foreign(os.Environ()), []string{"KAI_DATA_DIR=" + n.Data,
			"KAI_LISTEN=" + n.Client(), "KAI_PEER_LISTEN=" + n.IP + ":11212",
			"KAI_GOSSIP_LISTEN=" + n.Gossip(), "KAI_ADMIN_LISTEN=" + n.Admin()}, n.defaults(), n.Env, more)
	}
	p.Cmd.Stdout, p.Cmd.Stderr, p.Cmd.ExtraFiles = log, log, n.Files
	// Killed with the test, also when the test itself is killed; not reached by Ctrl-C before it.
	p.Cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	_, _ = fmt.Fprintf(log, "---- start %s %q\n", time.Now().Format(time.StampMilli), more)
	if err := p.Cmd.Start(); err != nil {
		return fmt.Errorf("node %s: %w", n.Name, err)
	}
	go func() {
		p.Err = p.Cmd.Wait()
		close(p.Done)
	}()
	n.Proc = p
	return nil
}

// Foreign drops the KAI_ settings of the environment, which belong to the test.
func Foreign(env []string) (kept []string) {
	for _, e := range env {
		if !strings.HasPrefix(e, "KAI_") {
			kept = append(kept, e)
		}
	}
	return kept
}

func (n *Node) Signal(s syscall.Signal) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.Proc != nil {
		n.Proc.Send(s)
	}
}

// Pause stops the node's process and returns when none of its threads runs: on a busy machine the signal takes a while,
// and what is sent meanwhile is executed.
func (n *Node) Pause() {
	n.Signal(syscall.SIGSTOP)
	n.mu.Lock()
	defer n.mu.Unlock()
	for p, end := n.Proc, time.Now().Add(Slow); p != nil && p.Box == "" && p.runs() && time.Now().Before(end); {
		time.Sleep(time.Millisecond)
	}
}

func (n *Node) Resume() { n.Signal(syscall.SIGCONT) }

// runs reports whether a thread of the process is neither stopped nor gone.
func (p *Process) runs() bool {
	tasks, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", p.Cmd.Process.Pid))
	return slices.ContainsFunc(tasks, func(task string) bool {
		stat, _ := os.ReadFile(task)
		_, state, ok := strings.Cut(string(stat), ") ") // behind the name of the command
		return ok && !strings.ContainsAny(state[:1], "TtZX")
	})
}

// Kill ends the node with SIGKILL and waits until it is gone. A node that does not run is left alone.
func (n *Node) Kill() { _ = n.End(syscall.SIGKILL, time.Minute) }

// Stop asks the node to end and waits; it fails when the node does not exit with 0 in time.
func (n *Node) Stop() error { return n.End(syscall.SIGTERM, 20*time.Second) }

// End sends a signal and waits for the exit. After limit, it kills the node and fails.
func (n *Node) End(s syscall.Signal, limit time.Duration) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.Proc
	if p == nil {
		return nil
	}
	n.Proc = nil
	p.Send(s)
	select {
	case <-p.Done:
		return p.Err
	case <-time.After(limit):
		p.Send(syscall.SIGKILL)
		<-p.Done
		return fmt.Errorf("node %s did not end within %v after %v", n.Name, limit, s)
	}
}

// Running reports whether the process is there, and its pid.
func (n *Node) Running() (pid int, ok bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.Proc == nil {
		return 0, false
	}
	select {
	case <-n.Proc.Done:
		return 0, false
	default:
		return n.Proc.Cmd.Process.Pid, true
	}
}

// Readyz asks the node whether it is ready; the text holds its reasons, or why it did not answer.
func (n *Node) Readyz() (ready bool, text string) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.Admin()+"/readyz", nil)
	if err != nil {
		return false, err.Error()
	}
	if n.defaults() != nil { // a caller on another machine needs a token for the reasons
		n.authorize(req)
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return false, err.Error()
	}
	defer func() { _ = res.Body.Close() }()
	body, _ := io.ReadAll(io.LimitReader(res.Body, 1<<16))
	return res.StatusCode == http.StatusOK, string(body)
}

// AwaitReady waits until the node is ready, at most limit.
func (n *Node) AwaitReady(limit time.Duration) error {
	for end := time.Now().Add(limit); ; time.Sleep(50 * time.Millisecond) {
		ready, text := n.Readyz()
		if ready {
			return nil
		}
		if _, ok := n.Running(); !ok {
			return fmt.Errorf("node %s has ended; the end of its log:\n%s", n.Name, n.Tail(15))
		}
		if time.Now().After(end) {
			return fmt.Errorf("node %s is not ready after %v: %s", n.Name, limit, text)
		}
	}
}

// Logged returns all the node has written since its first start.
func (n *Node) Logged() string {
	b, _ := os.ReadFile(n.Log)
	return string(b)
}

// Tail is the last lines of the log.
func (n *Node) Tail(lines int) string {
	all := strings.Split(strings.TrimSpace(n.Logged()), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}

// RSS is the resident memory of the process in bytes.
func (n *Node) RSS() (int64, error) {
	pid, ok := n.Running()
	if !ok {
		return 0, errors.New("not running")
	}
	b, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "status"))
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(b)) {
		if f := strings.Fields(line); len(f) == 3 && f[0] == "VmRSS:" {
			kb, err := strconv.ParseInt(f[1], 10, 64)
			return kb << 10, err
		}
	}
	return 0, errors.New("no VmRSS")
}

// The log lines with which a node reports a hibernation.
const (
	ResumableLine  = `"msg":"the cluster is resumable`
	HibernatedLine = `"msg":"cluster hibernated`
)

// PassSocket makes n's starts receive a socket as from systemd.
func (n *Node) PassSocket(t *testing.T, socket interface {
	io.Closer
	File() (*os.File, error)
}) {
	t.Helper()
	file, err := socket.File()
	if err = errors.Join(err, socket.Close()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = file.Close() })
	n.Files, n.Wrap = []*os.File{file}, []string{"sh", "-c", `LISTEN_PID=$$ exec "$@"`, "sh"}
	n.Env = append(n.Env, "LISTEN_FDS=1", "KAI_LISTEN=192.0.2.1:1") // an address that it could not bind
}

// AwaitExit waits until the node exits by itself, or ctx ends.
func (n *Node) AwaitExit(ctx context.Context) error {
	for _, running := n.Running(); running && ctx.Err() == nil; _, running = n.Running() {
		time.Sleep(5 * time.Millisecond)
	}
	return n.Stop()
}

// Activate starts n on an empty disk whenever a connection waits and n does not run, until ctx ends.
func (n *Node) Activate(ctx context.Context, exits *atomic.Int32) error {
	var sockets []unix.PollFd
	for _, file := range n.Files {
		sockets = append(sockets, unix.PollFd{Fd: int32(file.Fd()), Events: unix.POLLIN})
	}
	for ctx.Err() == nil {
		if waiting, _ := unix.Poll(sockets, 100); waiting <= 0 { // an error is an interruption
			continue
		}
		if err := errors.Join(os.RemoveAll(n.Data), n.Start()); err != nil {
			return err
		}
		if err := n.AwaitExit(ctx); err != nil {
			return fmt.Errorf("the node has not exited with 0: %w", err)
		}
		exits.Add(1)
	}
	return nil
}
