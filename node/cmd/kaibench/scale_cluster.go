package main

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// scaleNodes is the size of a cluster before a node joins.
const scaleNodes = 3

// scaleCluster is three durable nodes with a directory as their bucket, and addresses for a fourth.
type scaleCluster struct {
	system
	plan    scalePlan
	binary  string
	ports   []string // clients, peers, gossip and admin of each node
	cgroups []string
}

// startScaleCluster returns a cluster that must be closed, also after an error.
func startScaleCluster(ctx context.Context, p scalePlan, binary string) (c *scaleCluster, err error) {
	c = &scaleCluster{system: system{name: "scale"}, plan: p, binary: binary}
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
	if c.ports, err = c.reserve(4 * (scaleNodes + 1)); err != nil {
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

func (c *scaleCluster) environ() []string {
	return append(withoutKai(os.Environ()), "KAI_BACKUP_URL=file://"+c.bucket(), "KAI_BACKUP_INTERVAL=0s")
}

// addNode starts the next node without waiting for it.
func (c *scaleCluster) addNode() error {
	n := len(c.procs)
	name, own := fmt.Sprintf("node-%c", 'a'+n), c.ports[4*n:]
	cmd := exec.Command(c.binary, "node")
	if c.plan.memory > 0 {
		group, err := memoryCgroup(filepath.Base(c.dir)+"-"+name, c.plan.memory)
		if err != nil {
			return fmt.Errorf("-memory needs root and a cgroup memory controller: %w", err)
		}
		c.cgroups = append(c.cgroups, group)
		cmd = exec.Command("sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$1" node`, group, c.binary)
	}
	cmd.Env = append(c.environ(),
		"KAI_LISTEN="+own[0], "KAI_PEER_LISTEN="+own[1], "KAI_GOSSIP_LISTEN="+own[2], "KAI_ADMIN_LISTEN="+own[3],
		"KAI_DATA_DIR="+filepath.Join(c.dir, name), fmt.Sprint("KAI_BOOTSTRAP_EXPECT=", scaleNodes),
		"KAI_DISCOVERY=static:"+strings.Join([]string{c.ports[2], c.ports[6], c.ports[10]}, ","))
	cmd.Env = append(cmd.Env, c.plan.env...)
	if _, err := c.run(name, cmd); err != nil {
		return err
	}
	c.targets, c.admins = append(c.targets, own[0]), append(c.admins, own[3])
	return nil
}

func (c *scaleCluster) close() {
	dir := c.dir
	if c.plan.keep {
		c.dir = ""
	}
	c.system.close()
	c.dir = dir
	for _, group := range c.cgroups {
		os.Remove(group)
	}
}

// snapshot takes a snapshot and returns its duration and by how many bytes the bucket grew.
func (c *scaleCluster) snapshot(ctx context.Context, name string) (took time.Duration, grown int64, err error) {
	before, began := dirSize(c.bucket()), time.Now()
	cmd := exec.CommandContext(ctx, c.binary, "backup", "create", "--name", name, "--admin", c.admins[0])
	cmd.Env = append(c.environ(), c.plan.env...)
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
