package sim

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"gocloud.dev/blob/memblob"

	"kai/backup"
	"kai/node/console"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/lost"
	"kai/node/internal/cli/backupctl"
	"kai/node/internal/ops/admin"
	"kai/node/internal/ops/web"
)

// archivedCluster is a simulated cluster whose nodes run real archivers on a bucket in memory. ctl reaches them
// through the real admin routes.
type archivedCluster struct {
	*Cluster
	store  *backup.Bucket
	ctl    backupctl.Controller
	writes ledger
}

const archivePoll = 200 * time.Millisecond

// newArchivedCluster returns a cluster that has one snapshot, while clients write through every node.
func newArchivedCluster(seed uint64, scrubPeriod time.Duration) *archivedCluster {
	a := &archivedCluster{store: &backup.Bucket{Bucket: memblob.OpenBucket(nil)}}
	cfg := stoppingConfig(seed, 3)
	cfg.archives = true
	useBucket(&cfg, a.store)
	adjust(&cfg, func(inc *incarnation, o *archive.Options) {
		o.Poll, o.ScrubPeriod = archivePoll+time.Duration(inc.index), scrubPeriod
	})
	a.Cluster = NewCluster(cfg)
	a.ctl = backupctl.Controller{
		// The download limit makes reads take time, so damageFinals acts between a manifest's read and its packs'.
		Bucket: &backup.Bucket{Bucket: a.store.Bucket, Down: backup.NewPace(64 << 10)},
		Admin:  string(nodeID(0)), Client: a.adminClient, Timeout: time.Minute,
	}
	for _, n := range a.nodes {
		go a.writes.write(n.current())
	}
	time.Sleep(500 * time.Millisecond)
	_, err := a.ctl.Create(context.Background(), backupctl.CreateOptions{Name: "first", Wait: time.Minute})
	must(err)
	return a
}

// adminClient returns a client that calls a node's handler directly. A node's admin address is its ID.
func (a *archivedCluster) adminClient(addr string) console.Client {
	inc := a.nodes[a.index[ring.NodeID(addr)]].current()
	port := adminPort{admin.Source{Sealer: inc.Seal, Protection: unprotected}, a.Cluster}
	return console.Client{Addr: "localhost", HTTP: &http.Client{Transport: port}}
}

// adminPort is a node's web.Source, and the transport to it.
type adminPort struct {
	admin.Source
	c *Cluster
}

func (p adminPort) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	r = r.Clone(r.Context())
	r.RemoteAddr = "127.0.0.1:1" // without a token, a node serves only its own machine
	web.Handler(p).ServeHTTP(w, r)
	return w.Result(), nil
}

func unprotected() (none console.Security) { return none }

func (adminPort) Ready() (bool, []string) { return true, nil }
func (adminPort) Metrics() http.Handler   { return http.NotFoundHandler() }

func (p adminPort) Status() console.Status {
	f := p.c.founding
	st := console.Status{Now: time.Now(), Backup: &console.Backup{}, Cluster: console.Cluster{
		ID: f.ClusterID, Name: f.Name, Generation: f.Generation, Partitions: f.Partitions, Quorum: f.Quorum.String(),
	}}
	for _, n := range p.c.nodes {
		st.Nodes = append(st.Nodes, console.Node{
			ID: string(n.id), AdminAddr: string(n.id), Alive: n.current().alive(), Partitions: f.Partitions,
		})
	}
	return st
}

// damage overwrites one pack of a snapshot with zeros. The size stays, so only reading the pack reveals it.
func (a *archivedCluster) damage(name string) {
	m, err := backup.Open(context.Background(), a.store, name)
	must(err)
	pack := m.Entries[int(a.seed)%len(m.Entries)].Packs[0]
	key := fmt.Sprintf("packs/%.2s/%[1]s.kp", pack.ID)
	content, err := a.store.ReadAll(context.Background(), key)
	must(err)
	must(a.store.WriteAll(context.Background(), key, make([]byte, len(content)), nil))
}

// damageFinals damages the next count snapshots of a seal, after the nodes have checked and completed them.
func (a *archivedCluster) damageFinals(ctx context.Context, count int) {
	var catalog backup.Catalog
	for done := map[string]bool{}; len(done) < count && beat.Sleep(ctx, 10*time.Millisecond); {
		must(catalog.Refresh(context.Background(), a.store))
		for _, s := range catalog.Select(a.founding.ClusterID, backup.Complete) {
			if strings.HasPrefix(s.Snapshot, "sealed-") && !done[s.Snapshot] {
				done[s.Snapshot] = true
				a.damage(s.Snapshot)
			}
		}
	}
}

// inherited returns the keys that the next generation would load, or nil if there is no seal.
func (a *archivedCluster) inherited(ctx context.Context) (map[string]bool, error) {
	sealed, err := backup.SealOf(ctx, a.store, clusterName, 1)
	if must(err); sealed == nil {
		return nil, nil
	}
	return keysOf(a.store, sealed.Snapshot)
}

// sealOverDamage runs "kai backup seal" while the newest snapshot has a damaged pack.
type sealOverDamage struct {
	finals  int  // how many of the seal's own snapshots are damaged too
	lost    bool // all nodes crash first
	refused bool // no intact snapshot can be had
}

func (s sealOverDamage) play(seed uint64) error {
	a := newArchivedCluster(seed, 0)
	defer a.end()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	a.damage("first")
	go a.damageFinals(ctx, s.finals)
	var sealErr error
	if s.lost {
		a.end()
		_, sealErr = a.ctl.SealLost(ctx, backupctl.SealLostOptions{Cluster: clusterName, Confirm: clusterName})
	} else {
		_, sealErr = a.ctl.Seal(ctx, backupctl.SealOptions{Confirm: clusterName, Wait: time.Minute})
	}
	time.Sleep(a.Timeout)
	switch keys, err := a.inherited(ctx); {
	case err != nil:
		return fmt.Errorf("the next generation cannot start: %w", err)
	case keys != nil && sealErr == nil && !s.refused:
		return a.writes.check(func(key string) bool { return keys[key] })
	case keys != nil || !s.refused || !errors.As(sealErr, new(*lost.DamagedError)):
		return fmt.Errorf("unexpected outcome: sealed %t, error %v", keys != nil, sealErr)
	}
	for _, n := range a.nodes {
		if n.current().Lifecycle.Closed() {
			return fmt.Errorf("node %s refuses writes after a failed seal", n.id)
		}
	}
	return nil
}

func sealsOverDamage() tales {
	const damaged = "the next generation cannot start"
	return tales{
		"damaged parent":         {play: sealOverDamage{}.play},
		"damaged final snapshot": {sealOverDamage{finals: 1}.play, "backupctl.ReadBack", damaged},
		"damaged twice":          {play: sealOverDamage{finals: 2, refused: true}.play},
		"lost cluster":           {sealOverDamage{lost: true, refused: true}.play, "backupctl.ReadBack", damaged},
	}
}

func TestSealWorkflowReadsBack(t *testing.T) { sealsOverDamage().check(t, check) }
func TestSealWorkflowMutants(t *testing.T)   { sealsOverDamage().catch(t) }

// playScrub damages a pack without telling anyone. The next ordinary snapshot must not inherit the damage.
func playScrub(seed uint64, period time.Duration) error {
	a := newArchivedCluster(seed, period)
	defer a.end()
	a.damage("first")
	_, err := a.ctl.Create(context.Background(), backupctl.CreateOptions{Name: "second", Wait: time.Minute})
	must(err)
	v, err := a.ctl.Verify(context.Background(), "second", true)
	if must(err); len(v.Faults) > 0 {
		return fmt.Errorf("the damage was inherited: %s", v.Faults[0])
	}
	return nil
}

func TestScrubHealsTheNextSnapshot(t *testing.T) {
	check(t, "intact", func(seed uint64) error { return playScrub(seed, time.Hour) })
}

func TestScrubMutants(t *testing.T) {
	catch(t, "no scrub", "the damage was inherited", func(seed uint64) error { return playScrub(seed, 0) })
}
