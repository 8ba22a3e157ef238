package limits

import (
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"syscall"
	"testing"
)

func TestCountsDescriptors(t *testing.T) {
	limit := min(FileLimit(), 4096)
	r, w, err := os.Pipe() // the first one also starts Go's poller
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	open, free := OpenFiles(), FreeFiles(limit, limit)
	if w.Close(); OpenFiles() != open-1 || FreeFiles(limit, limit) != free+1 || open+free != limit {
		t.Errorf("%d open and %d free, then %d and %d", open, free, OpenFiles(), FreeFiles(limit, limit))
	}
}

// Clients connect until they are refused. The reserve is still there, and the store can take more from them.
func TestClientsLeaveDescriptors(t *testing.T) {
	const limit, variable = 128, "KAI_TEST_FILE_LIMIT"
	if os.Getenv(variable) == "" {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), variable+"=1")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%v\n%s", err, out)
		}
		return
	}
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: limit, Max: limit}); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{}, limit)
	serve := func(guard func(net.Listener, *slog.Logger) net.Listener) (greeting func() string) {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		l = guard(l, slog.New(slog.DiscardHandler))
		t.Cleanup(func() { l.Close() })
		go func() {
			for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
				go func() {
					io.WriteString(conn, "hello")
					io.Copy(io.Discard, conn)
					conn.Close()
					ended <- struct{}{}
				}()
			}
		}()
		return func() string {
			conn, err := net.Dial("tcp", l.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { conn.Close() })
			buf := make([]byte, 100)
			n, _ := conn.Read(buf)
			return string(buf[:n])
		}
	}
	client, peer := serve(GuardClients), serve(GuardPeers)
	reply := client()
	for reply == "hello" {
		reply = client()
	}
	reserve := ReserveOf(limit)
	free := FreeFiles(limit, limit)
	if reply != tooMany || free < reserve.Clients-2 || free > reserve.Clients {
		t.Fatalf("refused with %q at %d free descriptors", reply, free)
	}
	if peer() != "hello" {
		t.Error("a peer was refused as early as a client")
	}

	free = FreeFiles(limit, limit)
	if n := ShedClients(5); n != 5 {
		t.Fatalf("%d clients were shed", n)
	}
	for range 5 {
		<-ended
	}
	if now := FreeFiles(limit, limit); now < free+5 {
		t.Errorf("%d descriptors are free, and %d were before", now, free)
	}
}
