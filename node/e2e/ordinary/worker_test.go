//go:build linux

package ordinary

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"kai/node/internal/test/rig"
)

// requestLimit fails a request whose library would wait forever.
const requestLimit = 20 * time.Second

var errHung = errors.New("the client program did not answer in time")

// worker is a process of a program in clients/. The program prints "ready", and then makes one request for each line
// "HOST PORT KEY..." of its input, in which it stores each key with its own name as the value, or adds that name to
// the value of the key's home. It answers with a line of the keys that an application would consider stored.
type worker struct {
	habit habit
	cmd   *exec.Cmd
	in    io.Writer
	out   *bufio.Reader
}

func (w *worker) start() error {
	args := append(slices.Clone(w.habit.program), w.habit.name)
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	in, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	w.cmd, w.in, w.out = cmd, in, bufio.NewReader(out)
	line, err := w.readLine(rig.Slow)
	if line != "ready\n" {
		return errors.Join(fmt.Errorf("%s printed %q instead of ready", cmd, line), err)
	}
	return err
}

func (w *worker) stop() {
	if w.cmd == nil {
		return
	}
	_ = syscall.Kill(-w.cmd.Process.Pid, syscall.SIGKILL) // it may have exited
	_ = w.cmd.Wait()                                      // reports the kill
	w.cmd = nil
}

func (w *worker) readLine(limit time.Duration) (string, error) {
	group := -w.cmd.Process.Pid
	watchdog := time.AfterFunc(limit, func() { _ = syscall.Kill(group, syscall.SIGKILL) })
	line, err := w.out.ReadString('\n')
	if !watchdog.Stop() {
		return "", errHung
	}
	return line, err
}

// request returns the keys that the client considers stored. An error is the program's fault, not the server's.
func (w *worker) request(addr string, keys []string) ([]string, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	if _, err := fmt.Fprintln(w.in, host, port, strings.Join(keys, " ")); err != nil {
		return nil, err
	}
	line, err := w.readLine(requestLimit)
	if errors.Is(err, errHung) {
		w.stop()
		return nil, w.start()
	}
	stored := strings.Fields(line)
	for _, key := range stored {
		if !slices.Contains(keys, key) {
			return nil, fmt.Errorf("the client program printed %q instead of keys", line)
		}
	}
	return stored, err
}
