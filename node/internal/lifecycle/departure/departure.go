// Package departure watches for the cloud's notice that this instance will be terminated, and keeps the instance's
// lifecycle hook alive until the node has stopped.
package departure

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"kai/discovery"
)

// completeTimeout bounds Complete. An Auto Scaling group accepts the call only after the load balancer has
// deregistered the instance.
const completeTimeout = 2 * time.Minute

// volumeTimeout bounds the requests for the deletion of the volume, during which the hook gets no heartbeat.
const volumeTimeout = 10 * time.Second

// Watcher follows termination notices. It is safe for concurrent use.
type Watcher struct {
	spec    string
	log     *slog.Logger
	noticed chan struct{}
	notice  atomic.Pointer[discovery.Departure]
}

// New returns a Watcher for the cloud that a KAI_DISCOVERY value names. Without a cloud there is never a notice.
func New(spec string, log *slog.Logger) *Watcher {
	return &Watcher{spec: spec, log: log, noticed: make(chan struct{})}
}

// Run polls for notices and, from the first one on, sends lifecycle heartbeats. It returns when ctx ends.
func (w *Watcher) Run(ctx context.Context) {
	for {
		known := w.notice.Load()
		hold, release := context.WithCancel(ctx)
		var holding sync.WaitGroup
		if known != nil {
			holding.Go(func() { known.Hold(hold, w.report) })
		}
		d := discovery.AwaitDeparture(ctx, w.spec, known, w.report)
		release()
		holding.Wait()
		if d == nil {
			return
		}
		by := "unspecified"
		if !d.By.IsZero() {
			by = d.By.UTC().Format(time.RFC3339)
		}
		w.log.Warn("instance termination notice received", "why", d.Why, "by", by)
		w.notice.Store(d)
		if known == nil {
			close(w.noticed)
		}
	}
}

func (w *Watcher) report(err error) { w.log.Warn("cloud API request failed", "error", err) }

// Noticed is closed at the first notice.
func (w *Watcher) Noticed() <-chan struct{} { return w.noticed }

// Notice implements drain.Cloud.
func (w *Watcher) Notice() (by, heldUntil time.Time, noticed bool) {
	d := w.notice.Load()
	if d == nil {
		return by, heldUntil, false
	}
	return d.By, d.HeldUntil(), true
}

// Complete releases the lifecycle hook, if there is one. Call it after Run has returned, if the node is released.
// keepVolume means that the disk has data of an earlier generation, which that verdict does not cover.
func (w *Watcher) Complete(ctx context.Context, keepVolume bool) {
	d := w.notice.Load()
	if d == nil {
		return
	}
	if !keepVolume {
		w.deleteVolume(ctx, d)
	}
	ctx, cancel := context.WithTimeout(ctx, completeTimeout)
	defer cancel()
	if err := d.Complete(ctx); err != nil {
		w.log.Warn("cannot complete the lifecycle hook", "error", err)
	} else if d.Hooked() {
		w.log.Info("lifecycle hook completed")
	}
}

func (w *Watcher) deleteVolume(ctx context.Context, d *discovery.Departure) {
	ctx, cancel := context.WithTimeout(ctx, volumeTimeout)
	defer cancel()
	if device, err := d.DeleteVolume(ctx); err != nil {
		w.log.Warn("cannot have the data volume deleted; if it is retained, delete it by hand", "error", err)
	} else if device != "" {
		w.log.Info("the data volume will be deleted with the instance", "device", device)
	}
}
