// Package idle decides when a node that is a cluster by itself stops for lack of client commands. See DESIGN.md.
package idle

import (
	"context"
	"log/slog"
	"time"

	"golang.org/x/time/rate"

	"kai/node/internal/base/beat"
)

const (
	// grace is how long a connection that was accepted just before a stop has for its first command.
	grace = time.Second
	// probeTimeout bounds Options.Probe.
	probeTimeout = 15 * time.Second
	// retryAfter is the longest pause after a failed probe.
	retryAfter = time.Minute
)

// Options configures Await.
type Options struct {
	// After is KAI_IDLE_STOP.
	After    time.Duration
	Activity *Activity
	// Listeners is empty unless a supervisor keeps the sockets open. Without one, a connection that waited in the
	// backlog would be lost together with what its client has sent.
	Listeners []*Listener
	// Connections counts the open client connections. With AwaitClose, any of them prevents a stop.
	Connections func() int
	AwaitClose  bool
	// Alone reports whether the cluster has no other node.
	Alone func() bool
	// Settled reports whether the node is serving, and has no work that a stop would have to wait for.
	Settled func() bool
	// Probe checks that the stop could save the data. It is nil if the stop does not use a bucket.
	Probe  func(context.Context) error
	Logger *slog.Logger
}

// Await returns true once the node should stop, and leaves the listeners paused. It returns false when ctx ends.
func Await(ctx context.Context, o Options) bool {
	tick := min(o.After/10, time.Second)
	refusal := rate.Sometimes{Interval: time.Hour}
	seen, since := o.Activity.mark(), time.Now()
	for beat.Sleep(ctx, tick) {
		switch {
		case !o.Alone():
			since = time.Now()
			refusal.Do(func() {
				o.Logger.Error("KAI_IDLE_STOP is refused, because the cluster has other nodes, which a connection " +
					"to this one would not start; unset it, or remove the other nodes")
			})
		case !o.Activity.quietSince(seen):
			seen, since = o.Activity.mark(), time.Now()
		case time.Since(since) < o.After || !o.Settled() || o.connected():
		case o.canSave(ctx) && o.staysQuiet(ctx, seen):
			return true
		}
	}
	return false
}

// connected reports whether an open connection prevents the stop. It does not restart the idle time, so that the brief
// connections of health checks only delay a stop by one tick.
func (o Options) connected() bool { return o.AwaitClose && o.Connections() > 0 }

// canSave keeps a node serving whose stop would make clients wait for a failing bucket.
func (o Options) canSave(ctx context.Context) bool {
	if o.Probe == nil {
		return true
	}
	probing, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	err := o.Probe(probing)
	if err != nil && ctx.Err() == nil {
		o.Logger.Warn("the node is idle but keeps running, because its bucket fails", "error", err)
		beat.Sleep(ctx, min(o.After, retryAfter))
	}
	return err == nil
}

// staysQuiet pauses the listeners, and resumes them unless the connections that are open stay without a command.
func (o Options) staysQuiet(ctx context.Context, seen uint64) bool {
	quiet := func() bool { return o.Activity.quietSince(seen) && !o.connected() }
	if !quiet() {
		return false
	}
	for _, l := range o.Listeners {
		if !l.pause(ctx) {
			return false
		}
	}
	for began := time.Now(); o.Connections() > 0 && quiet() && time.Since(began) < grace; {
		if !beat.Sleep(ctx, grace/100) {
			return false
		}
	}
	if quiet() {
		return true
	}
	for _, l := range o.Listeners {
		l.resume()
	}
	return false
}
