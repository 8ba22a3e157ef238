package node

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// orderedCluster starts three nodes with a pipeline order and returns their addresses, as runNodes does.
func orderedCluster(t testing.TB, order string) []string {
	addrs, _ := runNodes(t, 3, func(int) map[string]string {
		return map[string]string{"KAI_PIPELINE_ORDER": order, "KAI_PARTITIONS": "16", "KAI_REQUEST_TIMEOUT": "20s"}
	})
	return addrs
}

// pipelineTo connects to addr and returns a function that sends commands and returns all their replies.
func pipelineTo(t testing.TB, addr string) func(commands string) string {
	nc, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { nc.Close() })
	r := bufio.NewReader(nc)
	return func(commands string) string {
		_, _ = io.WriteString(nc, commands+"version\r\n")
		var replies strings.Builder
		for {
			line, err := r.ReadString('\n')
			if err != nil || strings.Contains(line, "ERROR") {
				t.Errorf("reply %q, error %v", line, err)
			}
			if err != nil || strings.HasPrefix(line, "VERSION") {
				return replies.String()
			}
			replies.WriteString(line)
		}
	}
}

// Clients increment a counter under a lock, and pipeline the write and the unlock with noreply.
func TestNoreplyLockLosesNoUpdate(t *testing.T) {
	const clients, rounds = 4, 300
	addrs := orderedCluster(t, "batch")
	control := pipelineTo(t, addrs[0])
	control("set counter 0 0 4\r\n0000\r\n")
	read := func(send func(string) string) int {
		n, err := strconv.Atoi(strings.TrimSuffix(
			strings.TrimPrefix(send("get counter\r\n"), "VALUE counter 0 4\r\n"), "\r\nEND\r\n"))
		if err != nil {
			t.Error(err)
		}
		return n
	}
	var all sync.WaitGroup
	for i := range clients {
		send := pipelineTo(t, addrs[4*(i%2)])
		all.Go(func() {
			for done := 0; done < rounds && !t.Failed(); {
				if send("add lock 0 0 1\r\nx\r\n") == "STORED\r\n" {
					send(fmt.Sprintf("set counter 0 0 4 noreply\r\n%04d\r\ndelete lock noreply\r\n", read(send)+1))
					done++
				}
			}
		})
	}
	all.Wait()
	if got := read(control); got != clients*rounds {
		t.Errorf("the counter is %d after %d increments", got, clients*rounds)
	}
}

func TestPipelineOrderIsConfigurable(t *testing.T) {
	addr, _ := alone(t, t.TempDir(), "KAI_PIPELINE_ORDER=strict")
	if got := ask(t, addr, "stats settings\r\n"); !strings.Contains(got, "STAT kai_pipeline_order strict\r\n") {
		t.Errorf("stats settings: %s", got)
	}
}

// BenchmarkPipelineOrder measures one connection to three durable nodes, with pipelines of 100 commands on different
// keys and values of 100 bytes.
func BenchmarkPipelineOrder(b *testing.B) {
	const depth = 100
	value := strings.Repeat("v", 100)
	get, set := "get key%d\r\n", "set key%d 0 0 100\r\n"+value+"\r\n"
	workloads := []struct {
		name     string
		commands []string // repeated in turn
	}{
		{"set", []string{set}},
		{"set-noreply", []string{"set key%d 0 0 100 noreply\r\n" + value + "\r\n"}},
		{"get", []string{get}},
		{"get90-set10", []string{get, get, get, get, get, get, get, get, get, set}},
		{"get-replace", []string{get, "replace key%d 0 0 100\r\n" + value + "\r\n"}},
	}
	pipeline := func(commands ...string) (text string) {
		for i := range depth {
			text += fmt.Sprintf(commands[i%len(commands)], i)
		}
		return text
	}
	for _, order := range []string{"batch", "strict", "key"} {
		b.Run(order, func(b *testing.B) {
			addr := orderedCluster(b, order)[0]
			for _, w := range workloads {
				b.Run(w.name, func(b *testing.B) {
					send, commands := pipelineTo(b, addr), pipeline(w.commands...)
					send(pipeline(set))
					for b.Loop() {
						send(commands)
					}
					b.ReportMetric(float64(b.N*depth)/b.Elapsed().Seconds(), "commands/s")
				})
			}
		})
	}
}
