package main

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestSessionsRejectsBadFlags(t *testing.T) {
	for _, flags := range []string{
		"-systems etcd-3", "-systems kai-3-always-earlier", "-memory 256,128", "-memory 0", "-ttl 10ms", "-depths x",
		"-depths 0 -rates 0", "-conns 2", "-active 10", "-warmup -1s",
	} {
		if code := command(t.Context(), strings.Fields("sessions "+flags), io.Discard, io.Discard); code != exitUsage {
			t.Errorf("%s: exit %d, want %d", flags, code, exitUsage)
		}
	}
}

func sessionsPlanOf(t *testing.T, flags string) *sessionsPlan {
	t.Helper()
	p, err := parseSessionsPlan(strings.Fields(flags), io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestSessionsCases(t *testing.T) {
	for flags, want := range map[string][]string{
		"-earlier old": {
			"Valkey [1 8]", "Kvrocks [1 8]", "Kai, 256 MiB [1 8]", "Earlier Kai, 256 MiB [1]", "Kai, 2048 MiB [1]",
			"Earlier Kai, 2048 MiB [1]",
		},
		"-memory 512 -depths 0": {"Valkey []", "Kvrocks []", "Kai, 512 MiB []"},
		"-earlier old -systems kai-3-always -memory 256 -tenfold": {
			"Kai, 256 MiB [1 8]", "Kai, 256 MiB, 10 × the keys [1]",
		},
	} {
		var got []string
		for _, c := range sessionsPlanOf(t, flags).cases() {
			got = append(got, fmt.Sprint(c, c.depths))
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", flags, got, want)
		}
	}
}

func TestSessionValues(t *testing.T) {
	rng, key := rand.New(rand.NewPCG(1, 2)), new(session).appendKey(nil)
	for _, size := range []int{smallestSession, meanSession, largestSession} {
		value := string(appendSessionValue([]byte("before"), rng, key, size))
		if len(value) != len("before")+size || !strings.HasPrefix(value, "before"+string(key)) {
			t.Errorf("a value of %d bytes is %q", size, value)
		}
	}
	if share := sessionCompression(); share < 0.25 || share > 0.5 {
		t.Errorf("values compress to %.2f of their size, want a quarter to a half", share)
	}
}

// answering returns a client whose server sends reply to anything.
func answering(t *testing.T, d dialect, reply string) *sessionClient {
	load := &sessionLoad{}
	c := &sessionClient{client: Load{Targets: []string{""}, Conns: 1, dialect: d}.clients()[0], load: load}
	load.clients = append(load.clients, c)
	var server net.Conn
	c.nc, server = net.Pipe()
	t.Cleanup(c.close)
	go func() {
		_, _ = server.Read(make([]byte, 2*largestSession))
		_, _ = server.Write([]byte(reply))
		_ = server.Close()
	}()
	return c
}

func TestSessionWritesNeedTheirAcknowledgements(t *testing.T) {
	for _, c := range []struct {
		system, reply string
		enough        bool
	}{
		{zonesKai, "STORED", true},
		{kvrocksName, "+OK :1", true},
		{kvrocksName, "+OK :2", true},
		{kvrocksName, "+OK :0", false},
		{kvrocksName, "+OK", false},
		{valkeyName, "+OK *2 :1 :1", true},
		{valkeyName, "+OK *2 :1 :2", true},
		{valkeyName, "+OK *2 :1 :0", false},
		{valkeyName, "+OK *2 :0 :2", false},
		{valkeyName, "+OK -ERR", false},
	} {
		client := answering(t, dialectOf(c.system), strings.ReplaceAll(c.reply+" ", " ", "\r\n"))
		if err := client.take(0, 1); (err == nil) != c.enough {
			t.Errorf("%s, %q: %v", c.system, c.reply, err)
		}
	}
}

func TestRepeatedReplyToALateWaitIsSkipped(t *testing.T) {
	client := answering(t, dialectOf(kvrocksName), "+PONG\r\n+OK\r\n")
	client.w = copy(client.in, ":1\r\n:2\r\n")
	if err := client.finishWait(time.Now().Add(-time.Minute)); err != nil {
		t.Fatal(err)
	}
	if line, err := client.line(); string(line) != "+OK" {
		t.Errorf("the next reply is %q: %v", line, err)
	}
}

func TestSessionReadsAreVerified(t *testing.T) {
	s := session{id: [2]uint64{1, 2}, size: sessionKeyLen}
	key := string(s.appendKey(nil))
	for reply, correct := range map[string]bool{
		"$37\r\n" + key + "\r\n":                  true,
		"$38\r\n" + key + "x\r\n":                 false,
		"$37\r\n" + strings.ToUpper(key) + "\r\n": false,
		"$-1\r\n": false,
	} {
		client := answering(t, speaksRedisWaiting, reply)
		client.waiting[1] = []session{s}
		if err := client.take(1, 1); (err == nil) != correct {
			t.Errorf("%q: %v", reply, err)
		}
	}
}

func TestContextSwitchesAreCounted(t *testing.T) {
	self := process{cmd: &exec.Cmd{Process: &os.Process{Pid: os.Getpid()}}}
	time.Sleep(time.Millisecond)
	if self.contextSwitches() == 0 {
		t.Error("a process that has slept has no context switch")
	}
}

// windowOf returns a second in which the counters grew by that much.
func windowOf(counts [sessionCounters]float64) *sessionsWindow {
	return &sessionsWindow{last: sessionSample{at: time.Time{}.Add(time.Second), counts: counts}}
}

func TestSessionsReport(t *testing.T) {
	report := sessionsReport{plan: sessionsPlanOf(t, "-earlier old -depths 1 -rates 100 -rivals "+t.TempDir())}
	rates := []float64{2000, 500, 1000, 800, 1600, 1000}
	for i, c := range report.plan.cases() {
		w := windowOf([sessionCounters]float64{sessionsCreated: rates[i], cpuMicroseconds: 1e6, bytesAllocated: 8e6})
		w.latencies[readSession] = []float64{1000, 2000, 9000}
		rows := map[sessionsRow]*sessionsWindow{{depth: 1}: w, {depth: 1, rate: 100}: w}
		report.results = append(report.results, sessionsResult{c, rows})
	}
	var out strings.Builder
	report.print(&out)
	for _, want := range []string{
		"- Valkey: `appendfsync always` and `WAITAOF 1 1`: the primary and one of two replicas",
		"÷ Valkey's |  |  | 0.50; 2.00 | 0.40; 2.50 | 0.80; 1.25 | 0.50; 2.00 |",
		"÷ Kvrocks' |  |  | 2.00; 0.50 | 1.60; 0.62 |",
		"÷ the earlier Kai's |  |  | 1.25; 0.80 |  | 1.60; 0.62 |  |",
		"| kB allocated |  |  | 8 | 10 | 5 | 8 |",
		"| Get p50; p99, ms | 2; 9 |",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the report lacks %q:\n%s", want, &out)
		}
	}
	for failed, passes := range map[float64]bool{100: true, 101: false} {
		report.results[0].rows[sessionsRow{depth: 1}].last.counts[requestsFailed] = failed
		if err := report.verdict(); (err == nil) != passes {
			t.Errorf("%v of 10,000 requests failed: %v", failed, err)
		}
	}
}

func TestSpaceVerdict(t *testing.T) {
	for want, factors := range map[string][2]float64{
		"":                   {1.1, 1.1},
		"does not level off": {0.8, 1.1},
		"is wrong at":        {2, 2},
	} {
		const rate = 1000
		s := spaceResult{sessionsCase: sessionsCase{ttl: 200 * time.Second}, saturated: true}
		disk, written := s.sizing(rate)
		counts := [sessionCounters]float64{sessionsCreated: rate, bytesWritten: zoneCount * written}
		s.third, s.last = windowOf(counts), windowOf(counts)
		s.third.peak, s.last.peak = zoneCount*disk*factors[0], zoneCount*disk*factors[1]
		err := reportSpace(io.Discard, s)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("want %q, got %v", want, err)
		}
	}
}
