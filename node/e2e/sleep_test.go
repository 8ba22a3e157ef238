//go:build linux

package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

const idleStopLine = `"msg":"stopping because no client has sent a command"`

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
	if err = errors.Join(err, conn.SetDeadline(time.Now().Add(2*rig.Slow))); err != nil {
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
	n, random := c.Nodes[0], rand.New(rand.NewPCG(rig.Seed(t), 0))
	n.Env = append(n.Env, "KAI_BACKUP_URL=file://"+t.TempDir())
	listener, err := net.Listen("tcp", n.Client())
	if err != nil {
		t.Fatal(err)
	}
	n.PassSocket(t, listener.(*net.TCPListener))
	var exits atomic.Int32
	ctx, cancel := context.WithCancel(t.Context())
	supervised := make(chan error, 1)
	go func() { supervised <- n.Activate(ctx, &exits) }()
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
		conn, err := net.Dial("tcp", n.Client())
		if err != nil {
			t.Fatal(err)
		}
		if _, running := n.Running(); stopping && running {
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
	for setting, fix := range map[string]string{"LISTEN_FDS=1": "Accept=no", "LISTEN_FDS=3": "at most one"} {
		n := prepare(t, 1).Nodes[0]
		datagrams, err := net.ListenPacket("udp", n.Client())
		if err != nil {
			t.Fatal(err)
		}
		n.PassSocket(t, datagrams.(*net.UDPConn))
		if err := n.Start(setting); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), rig.Slow)
		err = n.AwaitExit(ctx)
		cancel()
		if fmt.Sprint(err) != "exit status 2" || !strings.Contains(n.Logged(), fix) {
			t.Errorf("%s: got %v and the log:\n%s", setting, err, n.Logged())
		}
	}
}
