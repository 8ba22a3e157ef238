//go:build linux

package e2e

import (
	"bufio"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

const sourceKeys = 1_000_000

func sourceKey(i int) string { return fmt.Sprintf("application:session:%032d", i) }

// TestClientsLargeSource copies and compares a memcached whose listing is far larger than the socket buffers. A source
// that waits for the reader of its listing blocks gets until the command times out.
func TestClientsLargeSource(t *testing.T) {
	build := clientsBuild(t)
	for name, program := range map[string]string{
		"debian": "memcached", "current": filepath.Join(build, "memcached-next"),
	} {
		t.Run(name, func(t *testing.T) {
			kai := prepare(t, 1, "KAI_PARTITIONS=16", "KAI_EXPIRATION=true", "KAI_REQUEST_TIMEOUT=8s").Nodes[0]
			startAlone(t, kai)
			source := kai.IP + ":11311"
			rig.StartServer(t, source, program, "-u", "root", "-m", "512", "-l", source)
			app := mustConnect(t, source)
			w := bufio.NewWriter(app.Conn)
			for i := range sourceKeys {
				_, _ = fmt.Fprintf(w, "set %s 0 7200 5 noreply\r\nvalue\r\n", sourceKey(i)) // Flush reports the error
			}
			if err := w.Flush(); err != nil {
				t.Fatal(err)
			}
			t.Log(sendLine(app, "version\r\n"))
			servers := fmt.Sprintf(" --json --server %s --from-memcached %s", kai.Client(), source)
			runBesideGets(t, app, "import --missing"+servers, fmt.Sprintf(`"stored": %d,`, sourceKeys))
			runBesideGets(t, app, "compare"+servers, fmt.Sprintf(`"compared": %d,`, sourceKeys))
		})
	}
}

// runBesideGets runs a command while an application reads, and reports the longest wait.
func runBesideGets(t *testing.T, app *rig.Client, args, want string) {
	t.Helper()
	// frozen is far above the delays of a busy machine, and far below the command's timeout.
	const frozen = 10 * time.Second
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	longest := make(chan time.Duration)
	go func() {
		var worst time.Duration
		for ; ctx.Err() == nil; time.Sleep(time.Millisecond) {
			began := time.Now()
			reply := sendLine(app, "mg "+sourceKey(rand.N(sourceKeys))+" s\r\n")
			worst = max(worst, time.Since(began))
			if reply != "HD s5" || worst > frozen {
				t.Errorf("a get returned %q after %v", reply, time.Since(began))
				stop()
			}
		}
		longest <- worst
	}()
	began := time.Now()
	out, err := exec.CommandContext(ctx, os.Getenv("KAI_E2E_BIN"), strings.Fields(args)...).CombinedOutput()
	stop()
	t.Logf("kai %s took %v; the longest get took %v", args, time.Since(began), <-longest)
	if err != nil || !strings.Contains(string(out), want) {
		t.Fatalf("%v:\n%s", err, out)
	}
}
