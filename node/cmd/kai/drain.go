package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"kai/node/console"
	"kai/node/internal/cli/progress"
)

func (a app) drainCommand() *cobra.Command {
	var name string
	var undo, detach, shrink bool
	cmd := &cobra.Command{
		Use:   "drain",
		Short: "Move all partitions off a node and keep it running",
		Long: `Move all of a node's partitions to the other nodes, and wait until it holds none.
The node keeps serving clients as a coordinator, and can then be stopped in seconds.

Ctrl-C stops waiting; the drain continues. --undo or a restart of the node cancels the
drain. The command gives up if the node does not respond for a minute.

The drain is refused if fewer nodes than replicas would remain, unless --shrink is given.

The target is the node at --admin, or the cluster member named by --node, whose admin
listener must be reachable from here. Only with --node may --admin list several nodes.

With -o json, print the node's last state. It can be stopped if "drained" is true.`,
		Example: `  kai drain
  kai drain --node kai-2
  kai drain --node 3fa2
  kai drain --admin 10.0.0.5:11214 --undo`,
		Args: cobra.NoArgs,
	}
	q := a.newAsk(cmd, 5*time.Second)
	q.targetsNode = func() bool { return name == "" }
	cmd.Flags().StringVar(&name, "node", "", "node to drain: a name, an ID prefix or an address (default: the node at --admin)")
	cmd.Flags().BoolVar(&undo, "undo", false, "cancel the drain")
	cmd.Flags().BoolVar(&shrink, "shrink", false, "allow partitions to have fewer replicas if too few nodes remain")
	cmd.Flags().BoolVar(&detach, "no-wait", false, "start the drain and return at once")
	o := newOutput(cmd)
	cmd.RunE = a.withClient(q, func(ctx context.Context, client console.Client) error {
		defer a.followVerdict(ctx, client, q, o, "")()
		d := draining{a: a, client: client, timeout: q.timeout, patience: drainPatience}
		if o.isJSON() {
			d.a.stdout = io.Discard // the result replaces the lines of text
		}
		if err := d.ask(ctx, name, !undo, shrink); err != nil {
			return err
		}
		if !undo && !detach {
			if err := d.wait(ctx); err != nil {
				return err
			}
		}
		return a.printResult(o, shownDrain{d.last, d.last.Asked && d.last.Partitions == 0}, func(printer) {})
	})
	return cmd
}

// shownDrain is the JSON output of drain.
type shownDrain struct {
	console.Drain
	Drained bool `json:"drained"`
}

// drainPatience is how long a node may fail to answer while it drains: that takes hours, and it is busy, or cut off for a moment.
const drainPatience = time.Minute

// draining is a drain as the command sees it.
type draining struct {
	a        app
	client   console.Client
	timeout  time.Duration // of one question
	patience time.Duration // without any answer
	id       string
	label    string        // the ID and the name
	last     console.Drain // the node's latest reply
}

// ask finds the node, and asks it for a drain, or to take partitions again.
func (d *draining) ask(ctx context.Context, name string, on, shrink bool) error {
	ctx, cancel := context.WithTimeout(ctx, d.timeout)
	defer cancel()
	if name != "" {
		status, err := d.client.Status(ctx)
		if err != nil {
			return unanswered(err)
		}
		n, err := console.FindNode(status.Nodes, name)
		if err != nil {
			return failed{exitFailure, err}
		}
		if n.State == console.NodeDead || n.State == console.NodeLeft {
			return failed{exitNotReady, fmt.Errorf("node %s is down, and only a running node can drain: restart it, "+
				"or let spare nodes take over its partitions after KAI_REPLACE_AFTER", label(n.ID, n.Name))}
		}
		d.id = n.ID
		if n.ID != status.NodeID {
			d.client.Addr = n.AdminAddr
		}
	}
	got, err := d.client.SetDrain(ctx, d.id, on, shrink)
	if err != nil {
		return unanswered(err)
	}
	d.last = got
	d.id, d.label = got.NodeID, label(got.NodeID, askNames(ctx, d.client, d.timeout)[got.NodeID])
	if on {
		d.a.printer().line(fmt.Sprintf("node %s is draining %s", d.label, number(got.Partitions, "partition", "partitions")))
	} else {
		d.a.printer().line(fmt.Sprintf("node %s accepts partitions again; it holds %d", d.label, got.Partitions))
	}
	return nil
}

// wait follows the drain and prints its result.
func (d *draining) wait(ctx context.Context) error {
	p := d.a.printer()
	switch err := d.follow(ctx); {
	case ctx.Err() != nil:
		p.line(fmt.Sprintf(`the drain of node %s continues; cancel it with "kai drain --admin %s --undo"`,
			d.label, strings.TrimPrefix(d.client.URL(), "http://")))
	case err != nil:
		return unanswered(err)
	default:
		p.line(p.good(fmt.Sprintf("node %s holds no partitions and can be stopped", d.label)))
	}
	return nil
}

// follow shows progress until the node holds nothing. It keeps waiting while the drain is blocked, because new nodes
// may join.
func (d *draining) follow(ctx context.Context) error {
	report := progress.New(d.a.stderr)
	task := report.Start("draining", "partitions")
	defer func() { task.Finish() }()
	lastNote := ""
	note := func(text string) {
		if text != lastNote {
			task.Finish()
			report.Notef("%s", text)
			task, lastNote = report.Start("draining", "partitions"), text
		}
	}
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for lastReply, total := time.Now(), 0; ; {
		got, err := within(ctx, d.timeout, d.client.Drain)
		if err == nil && got.NodeID == d.id {
			d.last = got
		}
		switch {
		case err != nil && (ctx.Err() != nil || errors.Is(err, console.ErrDenied) || time.Since(lastReply) >= d.patience):
			return err
		case err != nil:
			note("retrying: " + err.Error())
		case got.NodeID != d.id:
			return fmt.Errorf("a different node, %s, now responds at this address; check kai status", got.NodeID)
		case !got.Asked:
			return fmt.Errorf("node %s stopped draining: it restarted or the drain was canceled; rerun kai drain", d.label)
		case got.Partitions == 0:
			return nil
		default:
			if got.Reason != "" {
				note("waiting for nodes that can take the partitions: " + got.Reason)
			}
			lastReply, total = time.Now(), max(total, got.Partitions)
			task.Step(total-got.Partitions, total)
		}
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
}
