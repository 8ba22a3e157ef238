//go:build linux && (amd64 || arm64)

package e2e

import (
	"errors"
	"fmt"
	"net"
	"net/http/httptest"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// idlesAfter bounds the time of a stop during which no bucket request is under way. That is a second or two, and
	// the shortest wait that a node can run into by mistake takes 30 s.
	idlesAfter = 20 * time.Second
	// reaction is for how long a node must leave the bucket alone to count as waiting or settled.
	reaction = 400 * time.Millisecond

	keepDiskLine     = `"level":"ERROR","msg":"the cluster has not hibernated: keep this node's data directory`
	needsOperator    = "kai backup seal --lost"
	secondSignalCode = 128 + int(syscall.SIGTERM)
)

// hibernationLines each promise that empty nodes can resume the cluster.
var hibernationLines = []string{hibernatedLine, resumableLine, `"msg":"the cluster has hibernated`}

var signalSettings = []string{
	"KAI_CLUSTER=e2e", "KAI_PARTITIONS=1", "KAI_MEMORY_LIMIT=256MiB", "KAI_REQUEST_TIMEOUT=5s",
	"KAI_HIBERNATE=true", "KAI_DRAIN_TIMEOUT=2m", "KAI_IDLE_STOP=1h",
	"KAI_BACKUP_INTERVAL=0",
}

// logSettings is for the runs that need the log. It costs each new generation a snapshot and a prune.
var logSettings = []string{"KAI_BACKUP_CONTINUOUS=1m", "KAI_BACKUP_INTERVAL=1h"}

// signalFault is what happens to the node at a point.
type signalFault struct {
	signalPoint
	signal syscall.Signal
	// outage makes the bucket fail from the point on, until the node has exited.
	outage bool
}

func (f signalFault) String() string {
	what, when := "TERM", "before"
	if f.signal == syscall.SIGKILL {
		what = "KILL"
	}
	if f.outage {
		what += "-outage"
	}
	if f.after {
		when = "after"
	}
	return fmt.Sprintf("%s-%s-%s", what, when, f.request)
}

// signalTrial is one run of a single node, with its own prefix of the bucket and the ledger of its clients.
type signalTrial struct {
	*cluster
	sweep *signalSweep
	node  *node
	proxy *signalProxy
	keys  *keyLedger
	fault signalFault

	process    *process
	signalled  atomic.Pointer[time.Time] // when the fault's signal was sent
	terminated atomic.Bool               // the phase has sent a SIGTERM of its own
}

func (s *signalSweep) newTrial(c *cluster, from *signalImage, fault signalFault) *signalTrial {
	tr := &signalTrial{cluster: c, sweep: s, node: c.nodes[0], keys: newKeyLedger(), fault: fault}
	tr.proxy = &signalProxy{
		upstream: s.upstream, prefix: fmt.Sprintf("trial%d/", s.prefixes.Add(1)),
		point: fault.signalPoint, interrupt: tr.interrupt,
	}
	server := httptest.NewServer(tr.proxy)
	c.t.Cleanup(func() {
		tr.node.kill()
		server.Close()
	})
	tr.node.env = append(slices.Clone(signalSettings),
		"KAI_BACKUP_URL="+s.urlWithoutEndpoint+"endpoint="+server.URL+"&prefix="+tr.proxy.prefix)
	if from != nil {
		tr.restore(from)
	}
	return tr
}

func (tr *signalTrial) must(err error) {
	tr.t.Helper()
	if err != nil {
		tr.t.Fatal(err)
	}
}

// interrupt sends the fault's signal. After SIGTERM it holds the request while the node does whatever it can without
// the reply, so the request may even outlive the node.
func (tr *signalTrial) interrupt() (proceed bool) {
	tr.proxy.fail(tr.fault.outage)
	sent := time.Now()
	tr.signalled.Store(&sent)
	if !tr.fault.outage || !tr.terminated.Load() { // a second signal would end the node before it felt the outage
		tr.node.signal(tr.fault.signal)
	}
	within(idlesAfter/4, func() bool {
		return tr.exited() || tr.fault.signal != syscall.SIGKILL && time.Since(sent) > reaction &&
			tr.proxy.quiet(1, reaction)
	})
	return tr.fault.signal != syscall.SIGKILL && !tr.fault.outage
}

func (tr *signalTrial) exited() bool {
	_, running := tr.node.running()
	return !running
}

// wake starts the node as a supervisor does, on a socket on which a client waits with writes. It returns when the
// client has its replies or has lost its connection.
func (tr *signalTrial) wake(env ...string) {
	tr.t.Helper()
	n, own := tr.node, tr.node.env
	listener, err := net.Listen("tcp", n.client())
	tr.must(err)
	n.passSocket(tr.t, listener.(*net.TCPListener))
	if tr.fault.outage {
		env = append(slices.Clone(env), "KAI_DRAIN_TIMEOUT=8s")
	}
	written := make(chan error, 1)
	go func() { written <- tr.write() }()
	err = errors.Join(n.start(env...), n.files[0].Close()) // so the node's exit resets the connections that wait
	tr.process, n.env, n.files, n.wrap = n.proc, own, nil, nil
	refused := <-written
	tr.must(err)
	if refused != nil && tr.signalled.Load() == nil {
		tr.t.Fatalf("the client that woke the node was not served: %v", refused)
	} else if refused != nil {
		tr.t.Logf("the client that woke the node got: %v", refused)
	}
}

// write overwrites, adds and deletes keys, and leaves others as they are.
func (tr *signalTrial) write() error {
	round := tr.keys.writes
	changes := []keyChange{{"set", "overwritten", 30}, {verb: "delete", key: fmt.Sprint("key-", round-1)}}
	for i := range 9 {
		changes = append(changes, keyChange{"set", fmt.Sprint("key-", round+1+i), 100})
	}
	return tr.keys.write(tr.node, len(changes), changes)
}

// settle waits until the node has finished the bucket requests of its start, or has been signalled.
// It keeps the node from stopping as idle meanwhile.
func (tr *signalTrial) settle() {
	since := time.Now()
	within(slow, func() bool {
		if cl, err := dial(tr.node.client()); err == nil {
			cl.do(command{verb: "get", key: "absent"})
			cl.close()
		}
		return tr.signalled.Load() != nil || time.Since(since) > reaction && tr.proxy.quiet(0, reaction)
	})
}

func (tr *signalTrial) terminate() {
	tr.terminated.Store(true)
	tr.node.signal(syscall.SIGTERM)
}

// awaitExit returns the exit code, or -1 after SIGKILL, once the node's last requests have reached the bucket.
func (tr *signalTrial) awaitExit() (code int) {
	tr.t.Helper()
	// The short drain timeout of an outage can make an idle stop fail, and begin again, before it reaches its point.
	const step = 20 * time.Millisecond
	for began, idled := time.Now(), time.Duration(0); !tr.exited(); time.Sleep(step) {
		if (tr.terminated.Load() || tr.signalled.Load() != nil || !tr.fault.outage) && tr.proxy.quiet(0, 0) {
			idled += step
		}
		if idled > idlesAfter || time.Since(began) > 3*slow {
			tr.t.Fatalf("the stop idles: the node is still running after %s", time.Since(began).Round(time.Second))
		}
	}
	if exit, ok := errors.AsType[*exec.ExitError](tr.process.err); ok {
		code = exit.ExitCode()
	}
	tr.node.kill()
	within(slow, func() bool { return tr.proxy.quiet(0, 0) })
	tr.proxy.watch(false)
	tr.proxy.fail(false)
	return code
}

// judge waits for the exit, and holds the node to what it has logged and to its exit code.
func (tr *signalTrial) judge() (outcome string) {
	tr.t.Helper()
	code, log := tr.awaitExit(), tr.node.logged()
	hibernated := slices.ContainsFunc(hibernationLines, func(line string) bool { return strings.Contains(log, line) })
	switch {
	case code == 0:
	case code == -1 && tr.fault.signal == syscall.SIGKILL:
	case code == secondSignalCode && tr.terminated.Load():
	case code == 1 && tr.fault.outage:
	default:
		tr.t.Errorf("the node has exited with %d", code)
	}
	if keep := strings.Contains(log, keepDiskLine); keep != (code == 1) {
		tr.t.Errorf("the node has exited with %d, and its log says to keep the disk: %t", code, keep)
	}
	outcome = fmt.Sprintf("exit code %d, hibernation logged: %t", code, hibernated)
	if hibernated || code == 0 {
		tr.must(os.RemoveAll(tr.node.data))
		tr.mustHaveEveryWrite(outcome + "; an empty node")
	} else {
		tr.mustHaveEveryWrite(outcome + "; a restart on the same disk")
	}
	return outcome
}

func (tr *signalTrial) mustHaveEveryWrite(who string) {
	tr.t.Helper()
	n, earlier := tr.node, len(tr.node.logged())
	tr.must(n.start())
	blocked := func() bool { return strings.Contains(n.logged()[earlier:], needsOperator) }
	ready, reasons := false, ""
	within(slow, func() bool {
		ready, reasons = n.readyz()
		return ready || blocked() || tr.exited()
	})
	switch {
	case !ready && blocked():
		tr.t.Fatalf("%s waits for an operator", who)
	case !ready:
		tr.t.Fatalf("%s does not become ready: %s", who, reasons)
	}
	if v := tr.keys.judge(n); len(v.wrong) > 0 || len(v.refused) > 0 {
		tr.t.Errorf("%s: %v", who, v)
	}
	n.kill()
}
