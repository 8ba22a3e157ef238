//go:build linux

package main

import (
	"errors"
	"fmt"
	"io/fs"
	"log"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"kai/node/internal/test/frozen"
	"kai/node/internal/test/rig"
)

// madeAt is what the clocks of the nodes show. It is long past, so that a fixture does not age after it is committed:
// its grace periods and retentions have all ended.
var madeAt = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

const patience = time.Minute

// cluster runs the nodes of one source, and notes what they must hold. Its methods exit on any failure.
type cluster struct {
	source
	dir      string        // has the binary and the logs, and tree
	tree     string        // becomes the archive
	offset   time.Duration // of the nodes' clocks
	subnet   string
	settings []string // of nodes and commands
	nodes    []*rig.Node
	contents frozen.Contents
}

func newCluster(s source, bin string) *cluster {
	c := &cluster{
		source: s, offset: time.Until(madeAt).Truncate(time.Second),
		subnet:   fmt.Sprintf("127.%d.%d", 1+rand.IntN(254), rand.IntN(256)),
		settings: []string{"KAI_CLUSTER=" + frozen.Cluster},
		contents: frozen.Contents{
			Commit: s.commit, Records: frozen.Records{}, Snapshots: map[string]frozen.Records{},
			Log: s.version >= 2, Tallies: s.has(tallies),
		},
	}
	var err error
	c.dir, err = os.MkdirTemp("", "kai-freeze-")
	c.check(err)
	c.tree = filepath.Join(c.dir, "tree")
	c.check(os.Mkdir(c.tree, 0o755))
	c.check(rig.CopyWithWrongClock(bin, c.binary(), c.offset))
	if s.has(buckets) {
		c.check(os.Mkdir(c.bucket(), 0o755))
		c.settings = append(c.settings, "KAI_BACKUP_URL=file://"+c.bucket(), "KAI_BACKUP_KEY="+frozen.BackupKey)
	}
	return c
}

func (c *cluster) binary() string { return filepath.Join(c.dir, "kai") }
func (c *cluster) bucket() string { return filepath.Join(c.tree, frozen.BucketDir) }
func (c *cluster) now() time.Time { return time.Now().Add(c.offset) }

func (c *cluster) check(err error) {
	if err != nil {
		c.kill(c.nodes...)
		log.Fatalf("%v; the logs are in %s", err, c.dir)
	}
}

// await repeats try until it succeeds.
func (c *cluster) await(what string, try func() error) {
	var err error
	if !rig.Within(patience, func() bool { err = try(); return err == nil }) {
		c.check(fmt.Errorf("%s: %w", what, err))
	}
}

// logged reports whether the node has logged a text since it got its disk.
func logged(n *rig.Node, text string) bool { return strings.Contains(n.Logged(), text) }

func (c *cluster) awaitLogged(n *rig.Node, text string) {
	c.await("node "+n.Name+" logs "+text, func() error {
		if !logged(n, text) {
			return errors.New("it has not")
		}
		return nil
	})
}

// prepare adds nodes that are not started yet. The first founders of them bootstrap the cluster.
func (c *cluster) prepare(founders int, hibernate bool, names ...string) []*rig.Node {
	env := append(slices.Clone(c.settings), fmt.Sprint("KAI_PARTITIONS=", frozen.Partitions),
		fmt.Sprint("KAI_BOOTSTRAP_EXPECT=", founders), "KAI_FLUSH_ALL=true", "KAI_EXPIRATION=true")
	if c.has(buckets) {
		env = append(env, "KAI_BACKUP_INTERVAL=1h")
		if !hibernate {
			env = append(env, "KAI_DRAIN_TIMEOUT=0s")
		}
	}
	if c.has(hibernation) {
		env = append(env, "KAI_BACKUP_CONTINUOUS=1s", fmt.Sprint("KAI_HIBERNATE=", hibernate))
	}
	if c.held {
		env = append(env, fmt.Sprint("KAI_HOLD_CLUSTER_VERSION=", c.version))
	}
	var seeds []string
	for i, name := range names {
		n := &rig.Node{
			Name: name, IP: fmt.Sprint(c.subnet, ".", i+1), Bin: c.binary(),
			Data: filepath.Join(c.tree, name), Log: filepath.Join(c.dir, name+".log"),
		}
		c.nodes, seeds = append(c.nodes, n), append(seeds, n.Gossip())
	}
	if len(names) > 1 {
		env = append(env, "KAI_DISCOVERY=static:"+strings.Join(seeds[:founders], ","))
	}
	for _, n := range c.nodes {
		n.Env = env
	}
	return c.nodes
}

// start starts nodes, and waits until they are ready and at the source's cluster version.
func (c *cluster) start(nodes ...*rig.Node) {
	for _, n := range nodes {
		c.check(n.Start())
	}
	for _, n := range nodes {
		c.check(n.AwaitReady(patience))
		if c.version == 2 && !c.held {
			c.awaitLogged(n, "all nodes are upgraded") // its status has no version
		} else if c.version > 1 {
			c.awaitStatus(n, "the cluster version rises", func(s status) bool { return s.Version.Current == c.version })
		}
	}
}

// status has the fields of /api/status that the stories need.
type status struct {
	Version struct{ Current int } `json:"cluster_version"`
	Backup  struct {
		RecoveryPoint time.Time `json:"recovery_point"`
	}
}

func (c *cluster) awaitStatus(n *rig.Node, what string, holds func(status) bool) {
	c.await(what, func() error {
		var s status
		if err := n.AdminGet("/api/status", "", &s); err != nil || holds(s) {
			return err
		}
		return fmt.Errorf("node %s reports %+v", n.Name, s)
	})
}

// awaitLog waits until the continuous backup, if there is one, has all writes so far.
func (c *cluster) awaitLog(n *rig.Node) {
	if now := c.now(); c.contents.Log {
		c.awaitStatus(n, "the log catches up", func(s status) bool { return s.Backup.RecoveryPoint.After(now) })
		c.contents.InBucket = maps.Clone(c.contents.Records)
	}
}

func (c *cluster) stop(n *rig.Node) { c.check(n.End(syscall.SIGTERM, patience)) }

func (c *cluster) kill(nodes ...*rig.Node) {
	for _, n := range nodes {
		n.Kill()
	}
}

// discard kills a node and deletes its disk and its log.
func (c *cluster) discard(n *rig.Node) {
	n.Kill()
	c.check(errors.Join(os.RemoveAll(n.Data), os.Remove(n.Log)))
}

// hibernate stops a single node.
func (c *cluster) hibernate(n *rig.Node) {
	c.stop(n)
	c.awaitLogged(n, rig.HibernatedLine)
}

// kai runs a command of the source against a node.
func (c *cluster) kai(n *rig.Node, args ...string) {
	cmd := exec.Command(c.binary(), append(args, "--admin", n.Admin())...)
	cmd.Env = append(rig.Foreign(os.Environ()), c.settings...)
	if out, err := cmd.CombinedOutput(); err != nil {
		c.check(fmt.Errorf("kai %s: %w: %s", strings.Join(args, " "), err, out))
	}
}

// snapshot takes a named snapshot, if the source can.
func (c *cluster) snapshot(n *rig.Node, name string) {
	if c.has(buckets) {
		c.kai(n, "backup", "create", "--name", name)
		c.contents.Snapshots[name] = maps.Clone(c.contents.Records)
		c.contents.InBucket = c.contents.Snapshots[name]
	}
}

// pack archives the disks that are left and the bucket, and removes all files.
func (c *cluster) pack(archive string) {
	c.kill(c.nodes...)
	for _, n := range c.nodes {
		if _, err := os.Stat(n.Data); err == nil {
			c.contents.Disks = append(c.contents.Disks, n.Name)
		}
	}
	if c.has(buckets) {
		c.check(filepath.WalkDir(c.bucket(), c.backdate))
	}
	c.check(frozen.Pack(archive, c.tree, c.contents))
	c.check(os.RemoveAll(c.dir))
}

// backdate gives an object the time that the clock of its writer showed.
func (c *cluster) backdate(path string, entry fs.DirEntry, err error) error {
	if err != nil {
		return err
	}
	info, err := entry.Info()
	if err != nil {
		return err
	}
	return os.Chtimes(path, time.Time{}, info.ModTime().Add(c.offset))
}
