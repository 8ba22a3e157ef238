package backup

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"gocloud.dev/blob"
)

const (
	pinsDir = "pins/"
	// pinLife is how long a pin holds that nobody renews.
	pinLife = time.Hour
	// pinLease is how long a node's pin stops purging unless it is renewed. Nodes are often lost while they hold one.
	pinLease = 3 * time.Minute
)

// leased reports whether a holder may lose its hold on purging while it still runs. A restore may not, because only
// tombstones keep it from bringing deleted keys back. A loading replica refuses purges itself, and a hibernation or a
// seal needs only the snapshot.
func leased(holder string) bool {
	kind, _, _ := strings.Cut(holder, "-")
	return kind == "founder" || kind == "hibernation" || kind == "seal"
}

// pin is the content of pins/<name>: somebody reads a snapshot.
type pin struct {
	Format   int       `json:"format"`
	Snapshot string    `json:"snapshot"`
	Cut      time.Time `json:"cut"`
	Expires  time.Time `json:"expires"`
	// Lease, unless zero, is for how many seconds after it was written the pin stops purging.
	Lease int64 `json:"lease,omitempty"`

	written time.Time // by the bucket's clock
}

// Pin keeps m from being pruned, and what was deleted since its cut from being forgotten by nodes that look at
// Pinned, until release is called or, should this process die, for an hour. Look again only then whether m is still the newest snapshot, if
// that matters. Renewing is tried in the background; release ends it.
func Pin(ctx context.Context, b *Bucket, m *Manifest, who string) (release func(), err error) {
	key := pinsDir + who + "-" + strconv.FormatInt(time.Now().UnixNano(), 36)
	lease, renewal := int64(0), pinLife/6
	if leased(who) {
		lease, renewal = int64(pinLease/time.Second), pinLease/6
	}
	write := func(ctx context.Context) error {
		p := pin{Format: Format, Snapshot: m.Snapshot, Cut: m.Cut, Expires: b.Now().Add(pinLife), Lease: lease}
		return putDocument(ctx, b, key, p, false)
	}
	if err := write(ctx); err != nil {
		return nil, err
	}
	renewing, stop := context.WithCancel(context.WithoutCancel(ctx))
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for {
			select {
			case <-renewing.Done():
				return
			case <-time.After(renewal):
				_ = write(renewing) // it is tried again long before the pin expires
			}
		}
	}()
	return func() {
		stop()
		<-ended
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
		defer cancel()
		_ = drop(ctx, b, key) // else it expires
	}, nil
}

// pinned calls f with each pin that holds. It removes those that have expired for long.
func pinned(ctx context.Context, b *Bucket, f func(pin)) error {
	now := b.Now()
	return list(ctx, b, pinsDir, false, func(o *blob.ListObject) error {
		var p pin
		err := document(ctx, b, o.Key, &p)
		if by := o.ModTime.Add(pinLife); by.After(p.Expires) { // the clock of who restores is behind
			p.Expires = by
		}
		switch {
		case missing(err): // released meanwhile
			return nil
		case errors.Is(err, ErrDamaged): // of which snapshot? it holds as long as it would
			if now.Sub(o.ModTime) > pinLife {
				return nil
			}
			return fmt.Errorf("%w: delete this pin if no restore is running", err)
		case err != nil:
			return err
		case now.After(p.Expires.Add(pinLife)):
			_ = drop(ctx, b, o.Key) // a bucket that lets nobody delete, for good or for a time, takes snapshots all the same
		case now.Before(p.Expires):
			p.written = o.ModTime
			f(p)
		}
		return nil
	})
}

// Pinned returns the oldest cut of snapshots that are pinned; the zero time if there is none. It ignores the pin of a
// node that has not renewed it for three minutes, which still keeps its snapshot from being pruned.
func Pinned(ctx context.Context, b *Bucket) (cut time.Time, err error) {
	err = pinned(ctx, b, func(p pin) {
		lapsed := p.Lease > 0 && b.Now().Sub(p.written) > time.Duration(p.Lease)*time.Second
		if !lapsed && (cut.IsZero() || p.Cut.Before(cut)) {
			cut = p.Cut
		}
	})
	return cut, err
}
