//go:build linux

package grouptest

import (
	"cmp"
	"context"
	"io"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"
)

// Container is one docker run.
type Container struct {
	Instance *Instance
	Binary   string
	// Env is the whole environment. It points the SDKs to the mocks, so pass all of it to the process.
	Env []string
	// Stop delivers a value whenever the process is to get SIGTERM.
	Stop chan struct{}

	alive context.Context
	kill  context.CancelFunc
	done  chan struct{}
}

func (i *Instance) docker(c *call) (code int) {
	name := c.last()
	switch {
	case c.is("docker login", "docker pull"):
		return 0
	case c.is("docker run"):
		return i.dockerRun(c)
	case c.is("docker exec") && len(c.args) > 3 && c.args[3] == "/kai":
		name = c.args[2]
	case !c.is("docker stop", "docker rm -f"):
		return i.unknown("the command", c.args...)
	}
	var box *Container
	i.locked(func() { box = i.containers[name] })
	switch {
	case box == nil:
		return c.fail(1, "Error response from daemon: No such container: "+name)
	case c.is("docker exec"):
		return box.run(&c.stdout, &c.stderr, nil, c.args[4:]...)
	case c.is("docker stop"):
		grace, err := time.ParseDuration(cmp.Or(c.flag("--time"), "10") + "s")
		if err != nil {
			return i.unknown("the command", c.args...)
		}
		defer time.AfterFunc(grace, box.kill).Stop()
		select {
		case box.Stop <- struct{}{}:
		case <-box.done:
		}
	default:
		box.kill()
	}
	<-box.done
	return 0
}

func (i *Instance) dockerRun(c *call) (code int) {
	env, args, known := i.parseRun(c.args[2:])
	if !known {
		return i.unknown("the command", c.args...)
	}
	box := &Container{Instance: i, Binary: i.binary, Env: env, Stop: make(chan struct{}), done: make(chan struct{})}
	box.alive, box.kill = context.WithCancel(i.powered)
	defer close(box.done)
	defer box.kill()
	if name := c.flag("--name"); name != "" {
		var owner *Container
		i.locked(func() {
			owner = cmp.Or(i.containers[name], box)
			i.containers[name] = owner
		})
		if owner != box {
			return c.fail(125, "Conflict. The container name is already in use: "+name)
		}
		defer i.locked(func() { delete(i.containers, name) })
	}
	if len(args) > 0 {
		return box.run(&c.stdout, &c.stderr, box.Stop, args...)
	}
	if run := i.group.opts.RunNode; run != nil {
		return run(box.alive, box)
	}
	return i.withLog(i.LogFile, func(log io.Writer) int { return box.run(log, log, box.Stop) })
}

// parseRun returns the environment of a container, and the arguments behind its image.
func (i *Instance) parseRun(args []string) (env, rest []string, known bool) {
	data := i.root + "/tmp/anonymous-volume"
	for ; len(args) > 1 && strings.HasPrefix(args[0], "-"); args = args[1:] {
		switch value := args[1]; args[0] {
		case "--rm", "--read-only":
			continue
		case "--name", "--network", "--cap-drop", "--security-opt", "--ulimit", "--log-driver", "--log-opt":
		case "--env-file":
			text, err := os.ReadFile(value)
			if err != nil {
				return nil, nil, false
			}
			env = append(env, strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' })...)
		case "--volume": // any other volume has the same path on both sides
			if source, found := strings.CutSuffix(value, ":/data"); found {
				data = source
			}
		default:
			return nil, nil, false
		}
		args = args[1:]
	}
	if len(args) == 0 {
		return nil, nil, false
	}
	// These come last, so that no setting overrides them.
	return slices.Concat(env, i.group.opts.Env, []string{
		"KAI_DATA_DIR=" + data, "KAI_LISTEN=" + i.IP + ":11211", "KAI_PEER_LISTEN=" + i.IP + ":11212",
		"KAI_GOSSIP_LISTEN=" + i.IP + ":11213", "KAI_ADMIN_LISTEN=" + i.IP + ":11214",
		"AWS_EC2_METADATA_SERVICE_ENDPOINT=" + i.endpoint, "AWS_EC2_METADATA_DISABLED=false",
		"AWS_ENDPOINT_URL=" + i.endpoint, "AWS_ENDPOINT_URL_EC2=" + i.endpoint,
		"AWS_ENDPOINT_URL_AUTO_SCALING=" + i.endpoint, "GCE_METADATA_HOST=" + strings.TrimPrefix(i.endpoint, "http://"),
		"AWS_CONFIG_FILE=" + os.DevNull, "AWS_SHARED_CREDENTIALS_FILE=" + os.DevNull,
	}), args[1:], true
}

// run runs kai in the container, and returns its exit code.
func (c *Container) run(stdout, stderr io.Writer, stop <-chan struct{}, args ...string) int {
	cmd := c.Instance.command(c.alive, stdout, stderr, append([]string{c.Binary}, args...)...)
	cmd.Env = append(cmd.Env, c.Env...)
	if err := cmd.Start(); err != nil {
		_, _ = io.WriteString(stderr, err.Error()+"\n")
		return exitCode(err)
	}
	exited := make(chan error)
	go func() { exited <- cmd.Wait() }()
	for {
		select {
		case <-stop:
			_ = cmd.Process.Signal(syscall.SIGTERM) // it may have exited
		case err := <-exited:
			return exitCode(err)
		}
	}
}
