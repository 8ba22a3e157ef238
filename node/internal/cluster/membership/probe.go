package membership

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"
	"golang.org/x/sync/errgroup"

	"kai/node/internal/base/ring"
)

// These bound the delay that Probe adds to a start: by the look-up of peers, by those that it finds, and by the old
// nodes that they report.
const (
	probeFind   = 3 * time.Second
	probeAnswer = time.Second
)

// checkRelease refuses a node whose build is too old to run beside this one.
func (o *Options) checkRelease(id ring.NodeID, addr string, told meta) error {
	if told.Versions.max >= o.MinClusterVersion {
		return nil
	}
	return fmt.Errorf("node %s at %s runs release %q, which does not support cluster version %d; upgrade such nodes "+
		"to 0.7.0 first, or stop all of them before you start this build: see docs/upgrading.md",
		id, addr, told.Version, o.MinClusterVersion)
}

// Probe returns an error if a running member of the cluster does not support o.MinClusterVersion. An empty clusterID
// stands for any cluster of this name. Probe needs no identity, writes nothing and joins nothing, so a node calls it
// before it opens its data directory. Of o, it uses the name, the keys, Find, Advertise and Transport.
//
// Peers that do not answer are no error, because a whole cluster may be starting. Gossip refuses an old node that
// appears later. current reports that a member runs without any old node. One that runs all the same is then a stray,
// which the cluster has refused.
func Probe(ctx context.Context, o Options, clusterID string) (current bool, refusal error) {
	if o.Find == nil {
		return false, nil
	}
	finding, cancel := context.WithTimeout(ctx, probeFind)
	defer cancel()
	seeds, _ := o.Find(finding) // discovery reports the error once the node runs
	old := map[string]error{}   // by gossip address
	o.askForMembers(ctx, seeds, func(from string, live []*memberlist.Node) (done bool) {
		listed, members := o.tooOld(live, clusterID)
		if members == 0 || listed[from] != nil { // only a member that is new enough knows which nodes take part
			maps.Copy(old, listed)
			return false
		}
		old, current = listed, len(listed) == 0
		return true
	})

	// Gossip takes seconds to notice a crash, so an old node counts only if it answers itself.
	o.askForMembers(ctx, slices.Collect(maps.Keys(old)), func(from string, live []*memberlist.Node) (done bool) {
		listed, _ := o.tooOld(live, clusterID)
		refusal = listed[from]
		return refusal != nil
	})
	return current, refusal
}

// tooOld returns the refusals of the cluster's members among nodes, by gossip address, and counts all members.
func (o *Options) tooOld(nodes []*memberlist.Node, clusterID string) (refusals map[string]error, members int) {
	refusals = map[string]error{}
	for _, n := range nodes {
		told, err := parseMeta(n.Meta)
		if err != nil || told.ClusterID == "" || clusterID != "" && told.ClusterID != clusterID {
			continue
		}
		members++
		if err := o.checkRelease(ring.NodeID(n.Name), n.Address(), told); err != nil {
			refusals[n.Address()] = err
		}
	}
	return refusals, members
}

// askForMembers passes each node's list of live members to heard, one at a time, until that is done, all have answered
// or failed, or probeAnswer has passed.
func (o *Options) askForMembers(
	ctx context.Context, addrs []string, heard func(from string, live []*memberlist.Node) (done bool),
) {
	ctx, cancel := context.WithTimeout(ctx, probeAnswer)
	defer cancel()
	turn := make(chan struct{}, 1)
	var asking errgroup.Group
	asking.SetLimit(probesAtOnce)
	for _, addr := range addrs {
		if _, err := netip.ParseAddrPort(addr); err != nil || addr == o.Advertise || ctx.Err() != nil {
			continue
		}
		asking.Go(func() error {
			live := o.liveMembers(ctx, addr)
			turn <- struct{}{}
			if len(live) > 0 && ctx.Err() == nil && heard(addr, live) {
				cancel()
			}
			<-turn
			return nil
		})
	}
	_ = asking.Wait() // nothing fails
}

// probesAtOnce bounds the connections of Probe.
const probesAtOnce = 32

// liveMembers returns the nodes that the one at addr takes for alive or suspect, or nil if it does not answer.
func (o *Options) liveMembers(ctx context.Context, addr string) []*memberlist.Node {
	v, c := &visitor{ctx: ctx, network: o.Transport}, o.wireConfig()
	c.Name, c.Transport, c.Alive, c.Merge, c.LogOutput = "probe", v, v, v, io.Discard
	c.ProbeInterval, c.GossipInterval, c.PushPullInterval = 0, 0, 0
	list, err := memberlist.Create(c)
	if err != nil {
		return nil // the node's own gossip fails likewise, and reports it
	}
	_, _ = list.Join([]string{addr}) // NotifyMerge makes it fail
	_ = list.Shutdown()
	return v.live
}

// visitor is the transport and the delegate of a memberlist that only reads another node's list. It admits no node,
// not even itself, so the list that it sends in exchange is empty.
type visitor struct {
	ctx     context.Context      // ends its connection
	network memberlist.Transport // nil for TCP
	live    []*memberlist.Node
}

var errVisitor = errors.New("a probe takes no part in gossip")

func (*visitor) NotifyAlive(*memberlist.Node) error { return errVisitor }

func (v *visitor) NotifyMerge(nodes []*memberlist.Node) error {
	v.live = slices.DeleteFunc(nodes, func(n *memberlist.Node) bool {
		return n.State == memberlist.StateDead || n.State == memberlist.StateLeft
	})
	return errVisitor
}

func (v *visitor) DialTimeout(addr string, _ time.Duration) (conn net.Conn, err error) {
	if v.network != nil {
		conn, err = v.network.DialTimeout(addr, probeAnswer)
	} else {
		conn, err = new(net.Dialer).DialContext(v.ctx, "tcp", addr)
	}
	if err == nil {
		context.AfterFunc(v.ctx, func() { _ = conn.Close() })
	}
	return conn, err
}

func (*visitor) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return net.IPv4(127, 0, 0, 1), 0, nil
}
func (*visitor) WriteTo([]byte, string) (time.Time, error) { return time.Time{}, errVisitor }
func (*visitor) PacketCh() <-chan *memberlist.Packet       { return nil }
func (*visitor) StreamCh() <-chan net.Conn                 { return nil }
func (*visitor) Shutdown() error                           { return nil }
