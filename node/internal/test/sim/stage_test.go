package sim

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/member"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/storage/store"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// stage is a cluster without random faults, on which a script arranges a race that few seeds produce. By default it has
// three nodes and one partition, which node 0 coordinates. Nothing repairs what a replica has missed.
type stage struct {
	*Cluster
	t *testing.T

	delays atomic.Pointer[func(from, to int, call *message.Call) time.Duration]
	stamps atomic.Int32
	steps  atomic.Pointer[func(n int32)]
	disks  [3]stagedDisk
}

// forever is the delay of a request that is lost.
const forever = 1000 * time.Hour

// stagedDisk has the faults of one of the first nodes.
type stagedDisk struct {
	busy  atomic.Bool // it refuses records
	whole atomic.Bool // it takes no touch without its value
	late  atomic.Bool // a record can be read for five seconds before its write is reported
}

// newStage returns a stage whose replicas know their sums. change may be nil.
func newStage(t *testing.T, change func(*Config)) *stage {
	s, cfg := &stage{t: t}, faultless("").Config
	cfg.Seed, cfg.Partitions = 1, 1
	adjust(&cfg, func(inc *incarnation, o *quorum.Options) {
		if inc.index == 0 {
			o.Stamps = scriptedStamps{o.Stamps, &s.stamps, s.step}
		}
	})
	adjust(&cfg, func(inc *incarnation, o *member.Options) {
		if inc.index < len(s.disks) {
			o.Store = stagedVolume{o.Store.(*volume), &s.disks[inc.index]}
		}
	})
	if change != nil {
		change(&cfg)
	}
	s.Cluster = newCluster(cfg)
	s.beforeSend = func(l *link, call *message.Call) time.Duration {
		if delay := s.delays.Load(); delay != nil {
			return (*delay)(l.from.index, l.to, call)
		}
		return 0
	}
	s.startAll()
	time.Sleep(time.Second)
	s.repair(0, 1, 2)
	return s
}

// onStage adapts a scene to checkScript.
func onStage(change func(*Config), scene func(*stage) error) script {
	return func(t *testing.T) error {
		s := newStage(t, change)
		defer s.end()
		return scene(s)
	}
}

type stagedVolume struct {
	*volume
	faults *stagedDisk
}

// TakesTouch also leaves the touches to Put while that has a fault.
func (v stagedVolume) TakesTouch(p ring.Partition, omitted int) bool {
	return !v.faults.whole.Load() && !v.faults.busy.Load() && !v.faults.late.Load() && v.volume.TakesTouch(p, omitted)
}

func (v stagedVolume) Put(p ring.Partition, hash uint64, key, enc []byte, done interface{ Committed(error) }) {
	switch {
	case v.faults.busy.Load():
		done.Committed(store.ErrBusy)
	case v.faults.late.Load():
		v.volume.Put(p, hash, key, enc, committed(func(err error) {
			time.AfterFunc(5*time.Second, func() { done.Committed(err) })
		}))
	default:
		v.volume.Put(p, hash, key, enc, done)
	}
}

func (s *stage) step(n int32) {
	if step := s.steps.Load(); step != nil {
		(*step)(n)
	}
}

// The stamps that node 0 takes for a mutation that needs a prepare, and for its first retry.
const (
	afterPrepare = 2
	beforeRetry  = 4
)

// atStamps calls step before each stamp that node 0 takes from now on, with its number.
func (s *stage) atStamps(step func(n int32)) {
	s.stamps.Store(0)
	s.steps.Store(&step)
}

// delay decides the delay of each request from now on.
func (s *stage) delay(by func(from, to int, call *message.Call) time.Duration) { s.delays.Store(&by) }

func (s *stage) node(i int) *incarnation { return s.nodes[i].current() }

// without calls f while a node has no links, once the messages under way have arrived.
func (s *stage) without(node int, f func()) {
	time.Sleep(10 * time.Millisecond)
	s.separate([]int{node}, true)
	f()
	time.Sleep(10 * time.Millisecond)
	s.separate([]int{node}, false)
}

func (s *stage) repair(nodes ...int) {
	for _, i := range nodes {
		s.node(i).Repairer.Pass(s.t.Context())
	}
}

// once sends one command for the key "key" to a node, and does not repeat it.
func (s *stage) once(i int, kind record.OpKind, value string) record.Status {
	client, result := s.node(i).session(), make([]record.Result, 1)
	defer client.Close()
	client.Execute([]record.Op{{Kind: kind, Key: []byte("key"), Value: []byte(value)}}, result)
	return result[0].Status
}

// finds reports whether a get through a node finds a key. The get must succeed.
func (s *stage) finds(i int, key string) bool {
	s.t.Helper()
	r := s.ask(s.t, i, record.Op{Kind: record.Get, Key: []byte(key)})
	if r.Status != record.Found && r.Status != record.NotFound {
		s.t.Fatalf("node %d cannot read %s: %s", i, key, r.Detail)
	}
	return r.Status == record.Found
}

// remove deletes the key "key" through a node.
func (s *stage) remove(i int) {
	s.t.Helper()
	if status := s.once(i, record.Delete, ""); status != record.Deleted {
		s.t.Fatalf("node %d cannot delete the key: %v", i, status)
	}
}

// rival is a coordinator of the key "key" that exists only as its messages.
type rival struct {
	*stage
	ballot record.Ballot
}

// newRival returns one whose ballot is above all earlier ones.
func (s *stage) newRival() rival {
	time.Sleep(time.Millisecond)
	return rival{s, record.Ballot{Epoch: 1, Stamp: record.NewStamp(record.Ticks(time.Now()), 9)}}
}

// all sends a request to nodes, and reports whether all have granted it.
func (r rival) all(q message.Request, nodes []int) bool {
	q.Epoch, q.Key = 1, []byte("key")
	granted := true
	for _, i := range nodes {
		granted = r.tell(i, q).Status == message.OK && granted
	}
	return granted
}

func (r rival) prepare(nodes ...int) {
	if !r.all(message.Request{Kind: message.Prepare, Ballot: r.ballot}, nodes) {
		r.t.Errorf("nodes %v do not promise the rival's ballot", nodes)
	}
}

func (r rival) accept(value string, nodes ...int) bool {
	stamp := r.ballot.Stamp
	state := record.Record{Kind: record.Value, Value: []byte(value), Version: stamp, CAS: stamp, Ballot: r.ballot}
	return r.all(message.Request{Kind: message.Accept, Record: record.Append(nil, []byte("key"), &state)}, nodes)
}

// move moves the partition, and waits for the end of that.
func (s *stage) move(to ...int) {
	s.t.Helper()
	if err := s.node(0).Topology.Mover().Move(s.t.Context(), 0, nodeIDs(to...)); err != nil {
		s.t.Fatal(err)
	}
	time.Sleep(5 * time.Second)
	if conf := s.node(0).Table.Configuration(0); !slices.Equal(conf.Members, nodeIDs(to...)) || len(conf.Next) > 0 {
		s.t.Fatalf("the partition is at %+v", conf)
	}
}

func nodeIDs(nodes ...int) (ids []ring.NodeID) {
	for _, i := range nodes {
		ids = append(ids, nodeID(i))
	}
	return ids
}

// purge deletes the key "key", and lets the given nodes, which must be all members, purge its tombstone.
func (s *stage) purge(members ...int) {
	s.t.Helper()
	s.remove(0)
	for range 3 {
		time.Sleep(20 * time.Second)
		s.repair(members...)
	}
	for _, i := range members {
		if s.nodes[i].disk.copyRecords()["key"] != nil {
			s.t.Fatalf("node %d has not purged the key", i)
		}
	}
}
