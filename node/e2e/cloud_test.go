//go:build linux

package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"kai/discovery/cloudtest"
	"kai/node/internal/test/rig"
)

// launch starts a node as an instance of a cloud's group.
func (c *cluster) launch(cloud *cloudtest.AWS, n *rig.Node, zones, env []string) {
	c.T.Helper()
	i := slices.Index(c.Nodes, n)
	n.Env = append(slices.Clone(env), cloud.Launch("i-"+n.Name, n.IP, zones[i%len(zones)])...)
	if err := n.Start(); err != nil {
		c.T.Fatal(err)
	}
}

// TestFoundedByGroup: five instances that a group starts at the same moment found one cluster, with a bucket and without. KAI_E2E_SOAK=1 has
// them do so twenty times each.
func TestFoundedByGroup(t *testing.T) {
	rounds := 2
	if os.Getenv("KAI_E2E_SOAK") != "" {
		rounds = 20
	}
	for _, bucket := range []bool{false, true} {
		for round := range rounds {
			t.Run(fmt.Sprint("bucket ", bucket, " round ", round), func(t *testing.T) {
				cloud := cloudtest.NewAWS()
				defer cloud.Close()
				env := []string{"KAI_PARTITIONS=64", "KAI_CLUSTER=e2e", "KAI_BOOTSTRAP_EXPECT=5", "KAI_DISCOVERY=aws:asg=" + cloud.Group}
				if bucket {
					env = append(env, "KAI_BACKUP_URL=file://"+t.TempDir())
				}
				c := prepare(t, 5)
				began := time.Now()
				for _, n := range c.Nodes {
					c.launch(cloud, n, []string{"a", "b", "c"}, env)
				}
				c.MustBeReady()
				t.Logf("ready after %.1f s", time.Since(began).Seconds())
				ids := map[string]bool{}
				for _, n := range c.Nodes {
					st, err := n.Status()
					if err != nil {
						t.Fatal(err)
					}
					ids[st.Cluster.ID] = true
				}
				if len(ids) != 1 {
					t.Errorf("%d clusters: %v", len(ids), ids)
				}
			})
		}
	}
}

// TestAutoscaling: nodes that know nothing but the name of their autoscaling group found a cluster, learn their zones, and come
// and go as the group, the spot market and accidents will, while clients work through a load balancer that asks who is ready. A node that is to go hands over first,
// and then says so to the group. Nothing acknowledged is lost, and clients hear nothing but what they may try again. KAI_E2E_SOAK=1 has the API be out for five minutes.
func TestAutoscaling(t *testing.T) { autoscaling(t, prepare(t, 5), "127.0.0.1") }

// TestAutoscalingContainers is TestAutoscaling with containers for instances.
func TestAutoscalingContainers(t *testing.T) {
	b := rig.Boxes(t)
	c := prepare(t, 5)
	b.Into(c.Cluster)
	autoscaling(t, c, b.Host(), "KAI_CLUSTER_SECRET="+keygen(t)) // containers are beyond loopback
}

// autoscaling has a cloud at an address of this machine that the nodes reach.
func autoscaling(t *testing.T, c *cluster, host string, env ...string) {
	const partitions = 64
	s := rig.Seed(t)
	cloud := cloudtest.NewAWSAt(host)
	defer cloud.Close()
	f := &fleet{
		cluster: c, cloud: cloud, partitions: partitions, zones: []string{"xx-test-1a", "xx-test-1b", "xx-test-1c"},
		env: []string{fmt.Sprintf("KAI_PARTITIONS=%d", partitions), "KAI_CLUSTER=e2e", "KAI_BOOTSTRAP_EXPECT=5", "KAI_DISCOVERY=aws:asg=" + cloud.Group, "KAI_REPLACE_AFTER=3s"},
	}
	f.env = append(f.env, env...)
	addrs := f.balance(26)
	began := time.Now()
	for _, n := range f.Nodes {
		f.launch(cloud, n, f.zones, f.env)
	}
	f.MustBeReady()
	t.Logf("five nodes found each other by their group: ready after %.1f s", time.Since(began).Seconds())
	st, err := f.Nodes[0].Status()
	if err != nil {
		t.Fatal(err)
	}
	spread := map[string]int{}
	for _, o := range st.Nodes {
		spread[o.Zone]++
	}
	if len(st.Nodes) != 5 || spread[f.zones[0]] != 2 || spread[f.zones[1]] != 2 || spread[f.zones[2]] != 1 {
		t.Errorf("%d nodes in zones %v", len(st.Nodes), spread)
	}
	if len(addrs) == 0 {
		addrs = []string{f.Nodes[0].Client(), f.Nodes[1].Client()}
	}
	rig.Eventually(t, rig.Slow, "clients are served", func() error { // the load balancer has seen who is ready
		cl, err := rig.Dial(addrs[0])
		if err != nil {
			return err
		}
		defer cl.Close()
		if r, _ := cl.Do(rig.Command{Verb: "get", Key: "nobody"}); r.Word != "END" {
			return fmt.Errorf("get: %s%s", r.Word, r.Why)
		}
		return nil
	})
	l := f.loadAt(s, addrs...)

	f.grow("from 5 to 8", 3)
	f.scaleIn("from 8 to 4", f.Nodes[2:6]...)
	f.grow("from 4 to 6", 2)
	spot := f.Live()[2:4]
	for _, n := range spot {
		cloud.Interrupt("i-"+n.Name, time.Now().Add(2*time.Minute))
	}
	f.ends("two spot interruptions at once", false, spot...)

	killed := f.Live()[3]
	killed.Kill()
	cloud.Terminate("i-" + killed.Name)
	died := time.Now()
	f.settle("one that was killed without notice is not missed")
	t.Logf("one killed without notice: the others hold everything after %.1f s", time.Since(died).Seconds())
	f.grow("its replacement", 1)

	// An API that is out harms nobody that is there; who is new waits for it.
	outage := 15 * time.Second
	if os.Getenv("KAI_E2E_SOAK") != "" {
		outage = 5 * time.Minute
	}
	cloud.Outage(true)
	late := f.Add()
	f.launch(cloud, late, f.zones, f.env)
	time.Sleep(outage)
	if ready, _ := late.Readyz(); ready {
		t.Error("a new node is ready that can know nobody")
	}
	f.settle("the others hold everything while the API is out")
	cloud.Outage(false)
	began = time.Now()
	f.arrived(late)
	t.Logf("an outage of %s: the late one has its share %.1f s after its end", outage, time.Since(began).Seconds())

	for i, old := range f.Live() {
		what := fmt.Sprintf("instance refresh, %d", i+1)
		f.grow(what, 1)
		f.scaleIn(what, old)
	}
	l.verify(t, f.cluster)
	if faults := cloud.Faults(); len(faults) > 0 {
		t.Errorf("the cloud was asked wrongly: %q", faults)
	}
}

// fleet is a cluster whose nodes are instances of a group.
type fleet struct {
	*cluster
	cloud      *cloudtest.AWS
	partitions int
	zones, env []string
}

// settled: with three replicas in three zones shares depend on the zones; what counts is that those who are there hold everything.
func (f *fleet) settled() error { return holdAll(f.Live(), f.partitions) }

// holdAll reports why these nodes do not hold three replicas of each partition, or why not all that are ready say so.
func holdAll(nodes []*rig.Node, partitions int) error {
	running := map[string]bool{}
	for _, n := range nodes {
		running[n.Admin()] = true
	}
	ready := 0
	for _, n := range nodes {
		if ok, _ := n.Readyz(); !ok {
			continue // it has not joined
		}
		ready++
		st, err := n.Status()
		if err != nil {
			return err
		}
		held := 0
		for _, o := range st.Nodes {
			if o.Partitions > 0 && !running[o.AdminAddr] {
				return fmt.Errorf("node %s: %+v", n.Name, o)
			}
			held += o.Partitions
		}
		if st.Moving > 0 || held != 3*partitions {
			return fmt.Errorf("node %s: %d partitions move, %d replicas are held", n.Name, st.Moving, held)
		}
	}
	if ready < 3 {
		return fmt.Errorf("%d nodes are ready", ready)
	}
	return nil
}

func (f *fleet) settle(what string) {
	f.T.Helper()
	rig.Eventually(f.T, 2*rig.Slow, what, f.settled)
}

// grow has the group launch instances at the same moment, and waits until they have their share.
func (f *fleet) grow(what string, by int) {
	f.T.Helper()
	began := time.Now()
	var fresh []*rig.Node
	for range by {
		n := f.Add()
		f.launch(f.cloud, n, f.zones, f.env)
		fresh = append(fresh, n)
	}
	f.arrived(fresh...)
	f.T.Logf("%s: launched, ready and balanced after %.1f s", what, time.Since(began).Seconds())
}

func (f *fleet) arrived(nodes ...*rig.Node) {
	f.T.Helper()
	for _, n := range nodes {
		if err := n.AwaitReady(rig.Slow); err != nil {
			f.T.Fatal(err)
		}
	}
	for _, n := range nodes {
		rig.Eventually(f.T, 2*rig.Slow, "node "+n.Name+" has its share", func() error {
			own, err := n.Own()
			if err == nil && own.Partitions == 0 {
				ring, err := f.Kai("ring", "--admin", f.Live()[0].Admin())
				plan, err2 := f.Kai("ring", "plan", "--admin", f.Live()[0].Admin())
				return fmt.Errorf("it holds nothing (%v)\n%s\n%s", errors.Join(err, err2), ring, plan)
			}
			return err
		})
	}
	f.settle("the shares are as they should be")
}

// scaleIn has the group end instances, all at once.
func (f *fleet) scaleIn(what string, nodes ...*rig.Node) {
	f.T.Helper()
	for _, n := range nodes {
		f.cloud.ScaleIn("i-" + n.Name)
	}
	f.ends(what, true, nodes...)
}

// ends waits until nodes have handed over and ended by themselves; hooked, the group has heard of it.
func (f *fleet) ends(what string, hooked bool, nodes ...*rig.Node) {
	f.T.Helper()
	notice := time.Now()
	for _, n := range nodes {
		rig.Eventually(f.T, 2*rig.Slow, "node "+n.Name+" ends", func() error {
			if _, ok := n.Running(); ok {
				return errors.New("it runs")
			}
			return nil
		})
		if err := n.End(0, time.Second); err != nil {
			f.T.Errorf("node %s: %v", n.Name, err)
		}
		if !strings.Contains(n.Logged(), `"msg":"drained"`) {
			f.T.Errorf("node %s has not handed over", n.Name)
		}
		f.T.Logf("%s: node %s gone %.1f s after the notice", what, n.Name, time.Since(notice).Seconds())
	}
	for _, n := range nodes {
		if beats, completed := f.cloud.Lifecycle("i-" + n.Name); hooked && (beats == 0 || completed.IsZero()) {
			f.T.Errorf("node %s: %d heartbeats, completed at %s", n.Name, beats, completed)
		}
		f.cloud.Terminate("i-" + n.Name)
	}
	f.settle("the others hold everything")
}

// balance starts haproxy before as many nodes as the fleet may have in its life, and returns its address; nothing if it is not installed. It asks each
// node twice a second whether it is ready, as a cloud's load balancer does more slowly.
func (f *fleet) balance(most int) []string {
	f.T.Helper()
	haproxy, err := exec.LookPath("haproxy")
	if err != nil {
		f.T.Log("haproxy is not installed: clients connect to nodes that stay, without a load balancer")
		return nil
	}
	first := f.Nodes[0]
	net := first.IP[:strings.LastIndex(first.IP, ".")]
	addr := net + ".200:11211"
	if first.Box != nil {
		addr = first.Box.Host() + ":11211"
	}
	config := fmt.Sprintf(`defaults
  mode tcp
  timeout connect 1s
  timeout client 1m
  timeout server 1m
  timeout check 2s
  retries 2
  option redispatch
listen kai
  bind %s
  balance roundrobin
  option httpchk GET /readyz
  http-check expect status 200
  default-server check port %s inter 500ms fastinter 200ms fall 2 rise 2
`, addr, first.Admin()[strings.LastIndex(first.Admin(), ":")+1:])
	for i := range most {
		config += fmt.Sprintf("  server n%d %s.%d:11211\n", i+1, net, i+1)
	}
	file := filepath.Join(f.Dir, "haproxy.cfg")
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		f.T.Fatal(err)
	}
	var said bytes.Buffer // which nodes it takes for up and down, and why
	cmd := exec.Command(haproxy, "-db", "-f", file)
	cmd.Stderr = &said
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		f.T.Fatal(err)
	}
	f.T.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if f.T.Failed() {
			f.T.Logf("---- log of haproxy\n%s", said.String())
		}
	})
	return []string{addr}
}
