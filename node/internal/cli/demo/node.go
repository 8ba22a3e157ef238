package demo

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"kai/node/console"
	"kai/node/internal/base/beat"
)

var errExited = errors.New("exited during startup")

// node is the demo's handle on a node's process.
type node struct {
	name                        string
	client, peer, gossip, admin string
	dir                         string
	command, env                []string

	process *exec.Cmd // nil before the first start
	exited  chan struct{}
}

// newNodes chooses the addresses and settings. Nodes inherit no variable, and their paths are relative to dir.
func newNodes(dir string, command []string) ([]*node, error) {
	addrs, err := freeAddrs(4 * size)
	if err != nil {
		return nil, err
	}
	secret := make([]byte, 32)
	_, _ = rand.Read(secret) // never fails
	var nodes []*node
	for i := range size {
		n := &node{name: fmt.Sprint("node-", i+1), dir: dir, command: command}
		n.client, n.peer, n.gossip, n.admin = addrs[size+i], addrs[2*size+i], addrs[i], addrs[3*size+i]
		n.env = []string{
			"KAI_LISTEN=" + n.client, "KAI_PEER_LISTEN=" + n.peer,
			"KAI_GOSSIP_LISTEN=" + n.gossip, "KAI_ADMIN_LISTEN=" + n.admin,
			"KAI_DISCOVERY=static:" + strings.Join(addrs[:size], ","), fmt.Sprint("KAI_BOOTSTRAP_EXPECT=", size),
			"KAI_CLUSTER=demo", "KAI_CLUSTER_SECRET=" + base64.StdEncoding.EncodeToString(secret),
			"HOSTNAME=" + n.name, "KAI_DATA_DIR=./" + n.name, fmt.Sprint("KAI_ZONE=zone-", i+1),
			"KAI_BACKUP_URL=./bucket",
			"KAI_PARTITIONS=64", "KAI_MEMORY_LIMIT=512MiB", "KAI_LOG_FORMAT=text",
			"KAI_DRAIN_TIMEOUT=0s", "KAI_HIBERNATE=false", // saving the cluster would only delay the cleanup
		}
		nodes = append(nodes, n)
	}
	return nodes, nil
}

// freeAddrs returns distinct loopback addresses whose TCP ports were free a moment ago.
func freeAddrs(count int) (addrs []string, err error) {
	for range count {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, fmt.Errorf("cannot find a free port: %w", err)
		}
		defer func() { _ = l.Close() }() // held until all are chosen
		addrs = append(addrs, l.Addr().String())
	}
	return addrs, nil
}

func (n *node) logPath() string { return filepath.Join(n.dir, n.name+".log") }

func (n *node) start() error {
	log, err := os.OpenFile(n.logPath(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("cannot start %s: %w", n.name, err)
	}
	defer func() { _ = log.Close() }() // the process has its own descriptor
	process, exited := exec.Command(n.command[0], n.command[1:]...), make(chan struct{})
	process.Dir, process.Env, process.Stdout, process.Stderr = n.dir, n.env, log, log
	process.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // signals for the demo's group must not reach the node
	if _, err = process.StdinPipe(); err == nil {             // open until Wait returns
		err = process.Start()
	}
	if err != nil {
		return fmt.Errorf("cannot start %s: %w", n.name, err)
	}
	n.process, n.exited = process, exited
	go func() {
		_ = process.Wait() // ProcessState has the result
		close(exited)
	}()
	return nil
}

func (n *node) kill() {
	if n.process != nil {
		_ = n.process.Process.Kill() // fails if it has exited
		<-n.exited
	}
}

// lastLogLine returns what an exited node gave as the cause.
func (n *node) lastLogLine() string {
	log, err := os.ReadFile(n.logPath())
	if err != nil {
		return err.Error()
	}
	text := strings.TrimSpace(string(log))
	return text[strings.LastIndex(text, "\n")+1:]
}

// awaitReady fails as soon as any node exits, because the others would wait for it.
func awaitReady(ctx context.Context, nodes []*node) error {
	for {
		var problem error
		for _, n := range nodes {
			select {
			case <-n.exited:
				return fmt.Errorf("%s %w: %s", n.name, errExited, n.lastLogLine())
			default:
			}
			if problem == nil {
				problem = n.unready(ctx)
			}
		}
		if problem == nil || !beat.Sleep(ctx, 100*time.Millisecond) {
			return problem
		}
	}
}

func (n *node) unready(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	r, err := console.Client{Addr: n.admin}.Ready(ctx)
	if err == nil && !r.Ready {
		err = errors.New(strings.Join(r.Reasons, "; "))
	}
	if err != nil {
		return fmt.Errorf("%s is not ready: %w", n.name, err)
	}
	return nil
}

// RunNode calls run in a process that Run has started. When stdin ends, the demo is gone: RunNode then stops the node
// and deletes the working directory. Every node does so after its own stop, so the last one leaves nothing.
func RunNode(ctx context.Context, stdin io.Reader, run func(context.Context) error) error {
	dir, err := os.Getwd()
	if err == nil {
		_, err = os.Stat(marker)
	}
	if err != nil {
		return errors.New("this command is internal: run kai demo")
	}
	orphaned, orphan := context.WithCancel(context.Background())
	go func() {
		_, _ = io.Copy(io.Discard, stdin) // an error means the same as the end
		orphan()
	}()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(orphaned, cancel)()
	if err = run(ctx); orphaned.Err() != nil {
		return os.RemoveAll(dir)
	}
	return err
}
