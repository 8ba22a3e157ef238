//go:build linux && (amd64 || arm64)

package signals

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

	"kai/node/internal/test/judge"
	"kai/node/internal/test/rig"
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
var hibernationLines = []string{rig.HibernatedLine, rig.ResumableLine, `"msg":"the cluster has hibernated`}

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
	*rig.Cluster
	sweep *signalSweep
	node  *rig.Node
	proxy *signalProxy
	keys  *judge.Ledger
	fault signalFault

	process    *rig.Process
	signalled  atomic.Pointer[time.Time] // when the fault's signal was sent
	terminated atomic.Bool               // the phase has sent a SIGTERM of its own
}

func (s *signalSweep) newTrial(c *rig.Cluster, from *signalImage, fault signalFault) *signalTrial {
	tr := &signalTrial{Cluster: c, sweep: s, node: c.Nodes[0], keys: new(judge.Ledger), fault: fault}
	tr.proxy = &signalProxy{
		upstream: s.upstream, prefix: fmt.Sprintf("trial%d/", s.prefixes.Add(1)),
		point: fault.signalPoint, interrupt: tr.interrupt,
	}
	server := httptest.NewServer(tr.proxy)
	c.T.Cleanup(func() {
		tr.node.Kill()
		server.Close()
	})
	tr.node.Env = append(slices.Clone(signalSettings),
		"KAI_BACKUP_URL="+s.urlWithoutEndpoint+"endpoint="+server.URL+"&prefix="+tr.proxy.prefix)
	if from != nil {
		tr.restore(from)
	}
	return tr
}

func (tr *signalTrial) must(err error) {
	tr.T.Helper()
	if err != nil {
		tr.T.Fatal(err)
	}
}

// interrupt sends the fault's signal. After SIGTERM it holds the request while the node does whatever it can without
// the reply, so the request may even outlive the node.
func (tr *signalTrial) interrupt() (proceed bool) {
	tr.proxy.fail(tr.fault.outage)
	sent := time.Now()
	tr.signalled.Store(&sent)
	if !tr.fault.outage || !tr.terminated.Load() { // a second signal would end the node before it felt the outage
		tr.node.Signal(tr.fault.signal)
	}
	rig.Within(idlesAfter/4, func() bool {
		return tr.exited() || tr.fault.signal != syscall.SIGKILL && time.Since(sent) > reaction &&
			tr.proxy.quiet(1, reaction)
	})
	return tr.fault.signal != syscall.SIGKILL && !tr.fault.outage
}

func (tr *signalTrial) exited() bool {
	_, running := tr.node.Running()
	return !running
}

// wake starts the node as a supervisor does, on a socket on which a client waits with writes. It returns when the
// client has its replies or has lost its connection.
func (tr *signalTrial) wake(env ...string) {
	tr.T.Helper()
	n, own := tr.node, tr.node.Env
	listener, err := net.Listen("tcp", n.Client())
	tr.must(err)
	n.PassSocket(tr.T, listener.(*net.TCPListener))
	if tr.fault.outage {
		env = append(slices.Clone(env), "KAI_DRAIN_TIMEOUT=8s")
	}
	written := make(chan error, 1)
	go func() { written <- tr.write() }()
	err = errors.Join(n.Start(env...), n.Files[0].Close()) // so the node's exit resets the connections that wait
	tr.process, n.Env, n.Files, n.Wrap = n.Proc, own, nil, nil
	refused := <-written
	tr.must(err)
	if refused != nil && tr.signalled.Load() == nil {
		tr.T.Fatalf("the client that woke the node was not served: %v", refused)
	} else if refused != nil {
		tr.T.Logf("the client that woke the node got: %v", refused)
	}
}

// write overwrites, adds and deletes keys, and leaves others as they are.
func (tr *signalTrial) write() error {
	round := tr.keys.Writes
	changes := []judge.Change{{Verb: "set", Key: "overwritten", Size: 30},
		{Verb: "delete", Key: fmt.Sprint("key-", round-1)}}
	for i := range 9 {
		changes = append(changes, judge.Change{Verb: "set", Key: fmt.Sprint("key-", round+1+i), Size: 100})
	}
	return tr.keys.Write(tr.node, len(changes), changes)
}

// settle waits until the node has finished the bucket requests of its start, or has been signalled.
// It keeps the node from stopping as idle meanwhile.
func (tr *signalTrial) settle() {
	since := time.Now()
	rig.Within(rig.Slow, func() bool {
		if cl, err := rig.Dial(tr.node.Client()); err == nil {
			cl.Do(rig.Command{Verb: "get", Key: "absent"})
			cl.Close()
		}
		return tr.signalled.Load() != nil || time.Since(since) > reaction && tr.proxy.quiet(0, reaction)
	})
}

func (tr *signalTrial) terminate() {
	tr.terminated.Store(true)
	tr.node.Signal(syscall.SIGTERM)
}

// awaitExit returns the exit code, or -1 after SIGKILL, once the node's last requests have reached the bucket.
func (tr *signalTrial) awaitExit() (code int) {
	tr.T.Helper()
	// The short drain timeout of an outage can make an idle stop fail, and begin again, before it reaches its point.
	const step = 20 * time.Millisecond
	for began, idled := time.Now(), time.Duration(0); !tr.exited(); time.Sleep(step) {
		if (tr.terminated.Load() || tr.signalled.Load() != nil || !tr.fault.outage) && tr.proxy.quiet(0, 0) {
			idled += step
		}
		if idled > idlesAfter || time.Since(began) > 3*rig.Slow {
			tr.T.Fatalf("the stop idles: the node is still running after %s", time.Since(began).Round(time.Second))
		}
	}
	if exit, ok := errors.AsType[*exec.ExitError](tr.process.Err); ok {
		code = exit.ExitCode()
	}
	tr.node.Kill()
	rig.Within(rig.Slow, func() bool { return tr.proxy.quiet(0, 0) })
	tr.proxy.watch(false)
	tr.proxy.fail(false)
	return code
}

// judge waits for the exit, and holds the node to what it has logged and to its exit code.
func (tr *signalTrial) judge() (outcome string) {
	tr.T.Helper()
	code, log := tr.awaitExit(), tr.node.Logged()
	hibernated := slices.ContainsFunc(hibernationLines, func(line string) bool { return strings.Contains(log, line) })
	switch {
	case code == 0:
	case code == -1 && tr.fault.signal == syscall.SIGKILL:
	case code == secondSignalCode && tr.terminated.Load():
	case code == 1 && tr.fault.outage:
	default:
		tr.T.Errorf("the node has exited with %d", code)
	}
	if keep := strings.Contains(log, keepDiskLine); keep != (code == 1) {
		tr.T.Errorf("the node has exited with %d, and its log says to keep the disk: %t", code, keep)
	}
	outcome = fmt.Sprintf("exit code %d, hibernation logged: %t", code, hibernated)
	if hibernated || code == 0 {
		tr.must(os.RemoveAll(tr.node.Data))
		tr.mustHaveEveryWrite(outcome + "; an empty node")
	} else {
		tr.mustHaveEveryWrite(outcome + "; a restart on the same disk")
	}
	return outcome
}

func (tr *signalTrial) mustHaveEveryWrite(who string) {
	tr.T.Helper()
	n, earlier := tr.node, len(tr.node.Logged())
	tr.must(n.Start())
	blocked := func() bool { return strings.Contains(n.Logged()[earlier:], needsOperator) }
	ready, reasons := false, ""
	rig.Within(rig.Slow, func() bool {
		ready, reasons = n.Readyz()
		return ready || blocked() || tr.exited()
	})
	switch {
	case !ready && blocked():
		tr.T.Fatalf("%s waits for an operator", who)
	case !ready:
		tr.T.Fatalf("%s does not become ready: %s", who, reasons)
	}
	if v := tr.keys.Judge(n); len(v.Wrong) > 0 || len(v.Refused) > 0 {
		tr.T.Errorf("%s: %v", who, v)
	}
	n.Kill()
}
