//go:build linux

package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

const idleStopLine = `"msg":"stopping because no client has sent a command"`

// passSocket makes n's starts receive a socket as from systemd.
func (n *node) passSocket(t *testing.T, socket interface {
	io.Closer
	File() (*os.File, error)
}) {
	t.Helper()
	file, err := socket.File()
	if err = errors.Join(err, socket.Close()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = file.Close() })
	n.files, n.wrap = []*os.File{file}, []string{"sh", "-c", `LISTEN_PID=$$ exec "$@"`, "sh"}
	n.env = append(n.env, "LISTEN_FDS=1", "KAI_LISTEN=192.0.2.1:1") // an address that it could not bind
}

// awaitExit waits until the node exits by itself, or ctx ends.
func (n *node) awaitExit(ctx context.Context) error {
	for _, running := n.running(); running && ctx.Err() == nil; _, running = n.running() {
		time.Sleep(5 * time.Millisecond)
	}
	return n.stop()
}

// activate starts n on an empty disk whenever a connection waits and n does not run, until ctx ends.
func (n *node) activate(ctx context.Context, exits *atomic.Int32) error {
	socket := []unix.PollFd{{Fd: int32(n.files[0].Fd()), Events: unix.POLLIN}}
	for ctx.Err() == nil {
		if waiting, _ := unix.Poll(socket, 100); waiting <= 0 { // an error is an interruption
			continue
		}
		if err := errors.Join(os.RemoveAll(n.data), n.start()); err != nil {
			return err
		}
		if err := n.awaitExit(ctx); err != nil {
			return fmt.Errorf("the node has not exited with 0: %w", err)
		}
		exits.Add(1)
	}
	return nil
}

// visit checks every acknowledged write, and makes two more: it stores the next key, and deletes every third one.
// values has the value of each key so far, or "" if it was deleted.
func visit(conn net.Conn, values []string) ([]string, error) {
	var request, want strings.Builder
	for i, value := range values {
		fmt.Fprintf(&request, "get k%d\r\n", i)
		if value != "" {
			fmt.Fprintf(&want, "VALUE k%d 0 %d\r\n%s\r\n", i, len(value), value)
		}
		want.WriteString("END\r\n")
	}
	next := len(values)
	values = append(slices.Clone(values), fmt.Sprint("value", next))
	fmt.Fprintf(&request, "set k%d 0 0 %d\r\n%s\r\n", next, len(values[next]), values[next])
	want.WriteString("STORED\r\n")
	if next%3 == 2 {
		values[next-2] = ""
		fmt.Fprintf(&request, "delete k%d\r\n", next-2)
		want.WriteString("DELETED\r\n")
	}
	_, err := io.WriteString(conn, request.String())
	if err = errors.Join(err, conn.SetDeadline(time.Now().Add(2*slow))); err != nil {
		return nil, err
	}
	got := make([]byte, want.Len())
	if n, err := io.ReadFull(conn, got); string(got) != want.String() {
		return nil, errors.Join(fmt.Errorf("got %q, want %q", got[:n], want.String()), err)
	}
	return values, nil
}

// TestSleepAndWake lets a node fall asleep 50 times and deletes its disk each time. A client connects at random moments
// around each stop, and never retries.
func TestSleepAndWake(t *testing.T) {
	const cycles = 50
	c := prepare(t, 1, "KAI_IDLE_STOP=1s", "KAI_HIBERNATE=true", "KAI_BACKUP_CONTINUOUS=5s", "KAI_PARTITIONS=16")
	n, random := c.nodes[0], rand.New(rand.NewPCG(seed(t), 0))
	n.env = append(n.env, "KAI_BACKUP_URL=file://"+t.TempDir())
	listener, err := net.Listen("tcp", n.client())
	if err != nil {
		t.Fatal(err)
	}
	n.passSocket(t, listener.(*net.TCPListener))
	var exits atomic.Int32
	ctx, cancel := context.WithCancel(t.Context())
	supervised := make(chan error, 1)
	go func() { supervised <- n.activate(ctx, &exits) }()
	defer func() {
		cancel()
		if err := <-supervised; err != nil {
			t.Error(err)
		}
	}()

	var values []string
	duringStop := 0
	for exits.Load() < cycles {
		if len(values) > 20*cycles {
			t.Fatalf("the node has stopped only %d times", exits.Load())
		}
		stopping := c.countLogged(idleStopLine) > int(exits.Load())
		conn, err := net.Dial("tcp", n.client())
		if err != nil {
			t.Fatal(err)
		}
		if _, running := n.running(); stopping && running {
			duringStop++
		}
		if values, err = visit(conn, values); err != nil {
			t.Fatalf("after %d stops: %v", exits.Load(), err)
		}
		if random.IntN(4) == 0 { // as in a client's pool
			t.Cleanup(func() { _ = conn.Close() })
		} else {
			_ = conn.Close() // everything has been read
		}
		time.Sleep(900*time.Millisecond + time.Duration(random.IntN(1800))*time.Millisecond)
	}
	t.Logf("%d connections, %d of them during a stop", len(values), duringStop)
	if duringStop == 0 {
		t.Error("no connection has arrived during a stop")
	}
}

func TestUnusablePassedSocket(t *testing.T) {
	for setting, fix := range map[string]string{"LISTEN_FDS=1": "Accept=no", "LISTEN_FDS=2": "exactly one"} {
		n := prepare(t, 1).nodes[0]
		datagrams, err := net.ListenPacket("udp", n.client())
		if err != nil {
			t.Fatal(err)
		}
		n.passSocket(t, datagrams.(*net.UDPConn))
		if err := n.start(setting); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), slow)
		err = n.awaitExit(ctx)
		cancel()
		if fmt.Sprint(err) != "exit status 2" || !strings.Contains(n.logged(), fix) {
			t.Errorf("%s: got %v and the log:\n%s", setting, err, n.logged())
		}
	}
}
