package main

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"kai/node/internal/cgroup"
)

// scaleNodes is the size of a cluster before a node joins.
const scaleNodes = 3

// scaleCluster is three durable nodes with a directory as their bucket, and addresses for a fourth.
type scaleCluster struct {
	system
	plan    scalePlan
	binary  string
	ports   []string // nodePorts for each node
	cgroups []cgroup.Group
}

// startScaleCluster returns a cluster that must be closed, also after an error.
func startScaleCluster(ctx context.Context, p scalePlan, binary string) (c *scaleCluster, err error) {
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
	if c.ports, err = c.reserve(nodePorts * (scaleNodes + 1)); err != nil {
		return c, err
	}
	for range scaleNodes {
		if err := c.addNode(); err != nil {
			return c, err
		}
	}
	return c, c.wake(ctx, 0)
}

func (c *scaleCluster) bucket() string { return filepath.Join(c.dir, "bucket") }

// settings are those of the nodes and of the commands that use their bucket.
func (c *scaleCluster) settings() []string {
	return append([]string{"KAI_BACKUP_URL=file://" + c.bucket(), "KAI_BACKUP_INTERVAL=0s"}, c.plan.env...)
}

// addNode starts the next node without waiting for it.
func (c *scaleCluster) addNode() error {
	name := fmt.Sprintf("node-%c", 'a'+len(c.procs))
	cmd := exec.Command(c.binary, "node")
	if c.plan.memory > 0 {
		group, err := cgroup.LimitMemory(filepath.Base(c.dir)+"-"+name, c.plan.memory)
		if err != nil {
			return fmt.Errorf("-memory needs root and a cgroup memory controller: %w", err)
		}
		c.cgroups = append(c.cgroups, group)
		cmd = exec.Command("sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$1" node`, string(group), c.binary)
	}
	return c.runNode(name, cmd, c.ports, append(bootstrapEnv(c.ports, scaleNodes), c.settings()...))
}

func (c *scaleCluster) close() {
	c.system.close()
	for _, group := range c.cgroups {
		_ = group.Remove() // its processes have ended
	}
}

// snapshot takes a snapshot and returns its duration and by how many bytes the bucket grew.
func (c *scaleCluster) snapshot(ctx context.Context, name string) (took time.Duration, grown int64, err error) {
	before, began := dirSize(c.bucket()), time.Now()
	cmd := exec.CommandContext(ctx, c.binary, "backup", "create", "--name", name, "--admin", c.admins[0])
	cmd.Env = append(baseEnv(), c.settings()...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return 0, 0, fmt.Errorf("kai backup create: %w: %s", err, out)
	}
	return time.Since(began), dirSize(c.bucket()) - before, nil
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
