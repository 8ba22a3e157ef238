package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v7"
	"golang.org/x/sync/errgroup"
)

const (
	// joinsAtOnce bounds the addresses that are joined together.
	joinsAtOnce = 8
	// patience is how many rounds seeds get to answer before a node goes on without them: the
	// nodes of a cluster that starts are not all up at once.
	patience = 3
	// alone is how long a node that could bootstrap by itself waits for silent seeds, if its bucket shows that they
	// have no cluster. Without a bucket it waits until they answer.
	alone = time.Minute
	// maxBackoff bounds the factor by which failing look-ups slow the loop down.
	maxBackoff = 8
	// hopeful is how many look-ups may fail before the next ones are put off.
	hopeful = 5
	// crowd is how many nodes may look for peers without making the interval longer.
	crowd = 20
)

// discover looks for peers until ctx ends. Every address found that is not a live peer's is
// joined: that is what heals a partition, because gossip forgets the dead after 30 s.
func (m *Membership) discover(ctx context.Context) {
	var last []string // the last good answer, and what has been found since it
	met, round := false, 0
	retry := backoff.ExponentialBackOff{Multiplier: 2, RandomizationFactor: 0.2}
	for {
		found, err := m.find(ctx)
		if err != nil {
			m.stats.findFailures.Add(1)
			m.log.Warn("peer discovery failed; retrying", "error", err, "known", len(last))
		}
		failing := err != nil && len(found) == 0 && round >= hopeful // names of starting nodes may not resolve at first
		if err != nil {                                              // what was found counts, and what was not may be there all the same
			found = append(found, last...)
		}
		slices.Sort(found)
		last = slices.Compact(found)
		var unanswered error
		hidden := m.hidden(last)
		waits := hidden != nil && m.founding.Load() == nil
		if err == nil && !waits {
			m.seeds.Store(new(last))
		} else {
			m.seeds.Store(nil)
		}
		if !waits {
			unanswered = m.joinAll(ctx, last)
		}
		if ctx.Err() != nil || m.ends.Load() { // a seed may just have refused this node: it must not found a cluster of its own
			return
		}
		// Nodes that all have the wrong key would form an empty cluster beside the real one, or take over its hibernation.
		otherKey := errors.Is(unanswered, errOtherKey)
		stranger := otherKey || errors.Is(unanswered, errStranger) && m.options.Expect == 1
		if stranger && m.founding.Load() == nil {
			m.search.Store(false)
			separate := "remove that address from KAI_DISCOVERY"
			if m.options.Expect > 1 { // discovery by tag or DNS name cannot leave out one address
				separate = "give it a KAI_CLUSTER of its own, or " + separate
			}
			waits, hidden = true, fmt.Errorf("%w; check that the port is the peer's KAI_GOSSIP_LISTEN and that "+
				"KAI_CLUSTER, and KAI_CLUSTER_SECRET or KAI_GOSSIP_KEY, match. To bootstrap a separate cluster, %s",
				unanswered, separate)
		} else if otherKey {
			if m.throttle.Allow("other key", sayEvery) {
				m.log.Error("cannot gossip with a discovered node; "+keyFix, "error", unanswered)
			}
		}
		mustHear := m.options.Expect == 1 && m.options.Registry == nil && m.founding.Load() == nil
		if silence := cmp.Or(unanswered, err); mustHear && !waits && silence != nil && len(last) > 0 {
			hidden = m.awaitsSeeds(silence)
		}
		m.looked(last, err, unanswered, hidden)
		m.shutOut.Store(waits)
		if !m.lookedOnce.Swap(true) {
			signal(m.nudge)
		}
		round++
		if waits && round%hopeful == 1 {
			m.log.Error("cannot join or bootstrap a cluster", "error", hidden)
		}
		patient := round < patience || mustHear ||
			m.options.Expect == 1 && time.Since(m.born) < alone && !m.ground.Load().resumable()
		if !waits && (err == nil && unanswered == nil || !patient && len(last) > 0) {
			if !m.search.Swap(true) {
				if unanswered != nil && m.founding.Load() == nil {
					m.log.Warn("discovered peers do not respond, so this node may bootstrap a separate cluster; "+
						peerFix(unanswered), "peers", last, "error", unanswered)
				}
				signal(m.nudge)
			}
		}
		met = met || len(m.members.peers(m.options.Self.ID, m.clusterID())) > 0
		pause := m.pause(met && m.search.Load(), round)
		retry.InitialInterval, retry.MaxInterval = 2*pause, maxBackoff*pause
		if failing {
			pause = retry.NextBackOff()
		} else {
			retry.Reset()
		}
		select {
		case <-ctx.Done():
			return
		case <-m.wake:
		case <-time.After(pause):
		}
	}
}

// awaitsSeeds explains why a node without a bucket does not bootstrap by itself. It logs that once the wait is longer
// than the start of a cluster.
func (m *Membership) awaitsSeeds(silence error) error {
	err := fmt.Errorf("not starting a cluster while a seed that may belong to one does not respond (%w); %s. For a "+
		"new cluster, remove that seed from KAI_DISCOVERY, or set KAI_BOOTSTRAP_EXPECT to the number of running "+
		"nodes if there are several", silence, peerFix(silence))
	if time.Since(m.born) >= alone && m.throttle.Allow("silent seeds", sayEvery) {
		m.log.Error("cannot join or bootstrap a cluster", "error", err)
	}
	return err
}

// searched reports whether no cluster within reach can have been overlooked. Seeds that started after this node have
// joined it by themselves, so it need not wait for its own attempts to time out and be repeated.
func (m *Membership) searched() bool {
	seeds := m.seeds.Load()
	return m.search.Load() || seeds != nil && len(*seeds) > 0 && len(m.members.wanted(*seeds)) == 0
}

// pause is how long to wait for the next round: short, ±50 %, until the first peer is met and all
// seeds have been asked, but for a minute at most once there is a cluster (that has one node,
// perhaps); then long, ±20 %, and the longer the more nodes there are.
func (m *Membership) pause(settled bool, round int) time.Duration {
	t := m.options.Timing
	if young := m.founding.Load() == nil || time.Duration(round)*t.Join < time.Minute; !settled && young {
		return t.Join/2 + rand.N(t.Join) //nolint:gosec // spreads load, guards nothing
	}
	// Clouds limit what all machines of an account ask together, and one node that finds the others heals a split.
	rejoin := t.Rejoin * time.Duration(1+m.members.alive()/crowd)
	return rejoin - rejoin/5 + rand.N(2*rejoin/5) //nolint:gosec // as above
}

// hidden says why those that are found cannot reach this node, if they are elsewhere and it is on loopback: it listens there by default, and a machine's own name often leads there. On its
// own it would found a cluster that nobody can join.
func (m *Membership) hidden(found []string) error {
	own, err := netip.ParseAddrPort(m.options.Advertise)
	if err != nil || !own.Addr().IsLoopback() {
		return nil
	}
	for _, addr := range found {
		if a, err := netip.ParseAddrPort(addr); err == nil && !a.Addr().IsLoopback() {
			return fmt.Errorf("this node advertises the loopback address %s, which peer %s cannot reach; "+
				"set KAI_GOSSIP_LISTEN=:%d and KAI_PEER_LISTEN likewise, and leave KAI_ADVERTISE empty or set it to "+
				"a reachable host",
				own, a, own.Port())
		}
	}
	return nil
}

// errNobody is a look-up that finds not even this node: a tag that no machine has, or a list that is still to be written. It proves nothing.
var errNobody = errors.New("KAI_DISCOVERY returned no addresses: the seed file is empty, or no instance matches")

// errOtherKey is a node that has this one's KAI_CLUSTER, but not its key.
var errOtherKey = errors.New("a node with the same KAI_CLUSTER has a different KAI_GOSSIP_KEY or " +
	"KAI_CLUSTER_SECRET, or only one of the two nodes has one")

// errStranger is somebody who takes the connection, and does not answer as a node of this cluster: one that has another KAI_CLUSTER does that, and so do a node's other ports.
var errStranger = errors.New("the address accepts connections but does not respond as a node of this KAI_CLUSTER")

// find asks for peers, in bounded time.
func (m *Membership) find(ctx context.Context) ([]string, error) {
	if m.options.Find == nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, m.options.Timing.Find)
	defer cancel()
	found, err := m.options.Find(ctx)
	if err == nil && len(found) == 0 {
		err = errNobody
	}
	return slices.Clone(found), err
}

// joinAll joins what is not joined yet, and who is away. An error tells of one of the addresses that did not answer.
func (m *Membership) joinAll(ctx context.Context, addrs []string) error {
	var failures atomic.Uint64
	var failed, there, otherKey atomic.Pointer[error]
	fail := func(err error) {
		failures.Add(1)
		failed.Store(&err)
	}
	var joins errgroup.Group
	wanted := m.members.wanted(addrs)
	silent := make([]string, len(wanted))
	joins.SetLimit(joinsAtOnce)
	for i, addr := range wanted {
		if _, err := netip.ParseAddrPort(addr); err != nil { // memberlist would look it up without bound
			m.log.Warn("peer address is not ip:port", "addr", addr)
			fail(err)
			continue
		}
		if ctx.Err() != nil {
			break
		}
		joins.Go(func() error {
			if ctx.Err() != nil {
				return nil
			}
			if _, err := m.list.Join([]string{addr}); err != nil {
				if one := errors.Unwrap(err); one != nil {
					err = one // of a list of one, which has lines of its own
				}
				m.log.Debug("peer did not answer", "addr", addr, "error", err)
				if !slices.Contains(addrs, addr) {
					return nil // a former address, not a seed
				}
				silent[i] = addr
				if text := err.Error(); !strings.Contains(text, ": dial ") { // memberlist hands on nothing but the text
					who, found := errStranger, &there
					if strings.Contains(text, "crypt") {
						who, found = errOtherKey, &otherKey
					}
					err = fmt.Errorf("%w: %w", err, who)
					found.Store(&err)
				}
				fail(err)
			}
			return nil
		})
	}
	_ = joins.Wait() // failures are collected above
	silent = slices.DeleteFunc(silent, func(addr string) bool { return addr == "" })
	m.silent.Store(&silent)
	m.stats.joinFailures.Add(failures.Load())
	if err := cmp.Or(otherKey.Load(), there.Load(), failed.Load()); err != nil {
		return *err
	}
	return nil
}

// signal leaves word in a channel that has room for one.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
