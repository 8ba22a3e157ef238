package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"kai/node/internal/test/cgroup"
)

// scaleNodes is the size of a cluster before a node joins.
const scaleNodes = 3

func (p scalePlan) size() int { return cmp.Or(p.nodes, scaleNodes) }

// scaleCluster is three durable nodes with a directory as their bucket, and addresses for a fourth.
type scaleCluster struct {
	system
	plan    scalePlan
	binary  string
	ports   []string // nodePorts for each node
	cgroups []cgroup.Group
	drained int // nodes, from the first on
}

// startScaleCluster returns a cluster that must be closed, also after an error.
func startScaleCluster(ctx context.Context, p scalePlan, binary string) (*scaleCluster, error) {
	c, err := newScaleCluster(p, binary)
	if err == nil {
		err = c.addNodes()
	}
	if err != nil {
		return c, err
	}
	return c, c.wake(ctx, 0)
}

// newScaleCluster is startScaleCluster without starting a node.
func newScaleCluster(p scalePlan, binary string) (c *scaleCluster, err error) {
	c = &scaleCluster{system: system{name: "scale", keep: p.keep}, plan: p, binary: binary}
	if why := missing("kai", binary); why != "" {
		return c, fmt.Errorf("%s", why)
	}
	if c.dir, err = os.MkdirTemp(p.dir, "kaibench-scale-"); err != nil {
		return c, err
	}
	if c.dir, err = filepath.Abs(c.dir); err != nil {
		return c, err
	}
	if err := os.Mkdir(c.bucket(), 0o700); err != nil {
		return c, err
	}
	c.ports, err = c.reserve(nodePorts * (scaleNodes + 1))
	return c, err
}

// addNodes starts the first nodes without waiting for them.
func (c *scaleCluster) addNodes() error {
	for range c.plan.size() {
		if err := c.addNode(); err != nil {
			return err
		}
	}
	return nil
}

// destroyNodes kills the nodes and deletes their disks.
func (c *scaleCluster) destroyNodes() (err error) {
	for _, p := range c.procs {
		p.kill()
		err = errors.Join(err, os.RemoveAll(filepath.Join(c.dir, p.name)))
	}
	return errors.Join(err, c.forgetNodes())
}

// forgetNodes lets nodes that have ended start again on their disks.
func (c *scaleCluster) forgetNodes() (err error) {
	for _, group := range c.cgroups {
		err = errors.Join(err, group.Remove())
	}
	c.procs, c.targets, c.admins, c.cgroups, c.drained = nil, nil, nil, nil, 0
	return err
}

func (c *scaleCluster) bucket() string { return filepath.Join(c.dir, "bucket") }

// settings are those of the nodes and of the commands that use their bucket.
func (c *scaleCluster) settings() []string {
	settings := []string{"KAI_BACKUP_URL=file://" + c.bucket(), "KAI_BACKUP_INTERVAL=0s"}
	if c.plan.memory > 0 && !c.plan.confined {
		settings = append(settings, fmt.Sprint("KAI_MEMORY_LIMIT=", c.plan.memory))
	}
	return append(settings, c.plan.env...)
}

// addNode starts the next node without waiting for it.
func (c *scaleCluster) addNode() error {
	name := fmt.Sprintf("node-%c", 'a'+len(c.procs))
	cmd := exec.Command(c.binary, "node")
	if c.plan.confined {
		group, err := cgroup.LimitMemory(filepath.Base(c.dir)+"-"+name, c.plan.memory)
		if err != nil {
			return fmt.Errorf("create a cgroup: %w", err)
		}
		c.cgroups = append(c.cgroups, group)
		cmd = exec.Command("sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$1" node`, string(group), c.binary)
	}
	env := bootstrapEnv(c.ports, c.plan.size())
	if c.plan.size() == 1 && len(c.procs) > 0 { // a single node needs no discovery, but one that joins it does
		env = []string{"KAI_BOOTSTRAP_EXPECT=2", "KAI_DISCOVERY=static:" + c.ports[2]}
	}
	return c.runNode(name, cmd, c.ports, append(env, c.settings()...))
}

func (c *scaleCluster) close() {
	c.system.close()
	for _, group := range c.cgroups {
		_ = group.Remove() // its processes have ended
	}
}

// snapshot takes a snapshot and returns its duration and by how many bytes the snapshots in the bucket grew.
func (c *scaleCluster) snapshot(ctx context.Context, name string) (took time.Duration, grown float64, err error) {
	size := func() int64 {
		return dirSize(filepath.Join(c.bucket(), "packs")) + dirSize(filepath.Join(c.bucket(), "snapshots"))
	}
	before, began := size(), time.Now()
	cmd := exec.CommandContext(ctx, c.binary, "backup", "create", "--name", name, "--admin", c.admins[c.drained])
	cmd.Env = append(baseEnv(), c.settings()...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return 0, 0, fmt.Errorf("kai backup create: %w: %s", err, out)
	}
	return time.Since(began), float64(size() - before), nil
}

// awaitSnapshot waits until all nodes know a complete snapshot.
func (s *system) awaitSnapshot(ctx context.Context) error {
	err := s.await(ctx, 2*time.Minute, s.targets, func(ctx context.Context, target string) bool {
		_, err := stat(ctx, []string{target}, "kai_backup_age_seconds")
		return err == nil
	})
	if err != nil {
		return fmt.Errorf("wait for the first scheduled snapshot: %w", err)
	}
	return nil
}

func dirSize(dir string) (size int64) {
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			if info, err := d.Info(); err == nil {
				size += info.Size()
			}
		}
		return nil
	})
	return size
}

// settle waits until the nodes have nearly stopped writing, so that their backlog of compactions is counted.
func (c *scaleCluster) settle(ctx context.Context) {
	const step, quiet, limit = time.Second, 1 << 20, 30 * time.Second
	for began := time.Now(); time.Since(began) < limit && ctx.Err() == nil; {
		before := c.written()
		if time.Sleep(step); c.written()-before < quiet {
			return
		}
	}
}
