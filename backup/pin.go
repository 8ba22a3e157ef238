package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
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
// tombstones keep it from bringing deleted keys back. A loading replica refuses purges itself, and a hibernation, a
// seal or "kai backup create" needs only the snapshot.
func leased(holder string) bool {
	kind, _, _ := strings.Cut(holder, "-")
	return kind == "founder" || kind == "hibernation" || kind == "seal" || kind == "create"
}

// pin is the content of pins/<name>: somebody reads a snapshot.
type pin struct {
	Format   int       `json:"format"`
	Snapshot string    `json:"snapshot"`
	Cut      time.Time `json:"cut"`
	Expires  time.Time `json:"expires"`
	// Lease, unless zero, is for how many seconds after it was written the pin stops purging.
	Lease int64 `json:"lease,omitempty"`

	key     string
	written time.Time // by the bucket's clock
	lapsed  bool      // its lease has ended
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

// pinned returns the pins that hold. It removes those that have expired for long.
func pinned(ctx context.Context, b *Bucket) (all []pin, err error) {
	now := b.Now()
	err = list(ctx, b, pinsDir, false, func(o *blob.ListObject) error {
		all = append(all, pin{key: o.Key, written: o.ModTime})
		return nil
	})
	if err != nil {
		return nil, err
	}
	err = inParallel(ctx, smallRequests, len(all), func(ctx context.Context, i int) error {
		p := &all[i]
		err := document(ctx, b, p.key, p)
		p.Expires = later(p.Expires, p.written.Add(pinLife)) // its holder's clock may be behind
		p.lapsed = p.Lease > 0 && now.Sub(p.written) > time.Duration(p.Lease)*time.Second
		switch {
		case missing(err): // released meanwhile
			p.Expires = time.Time{}
		case errors.Is(err, ErrDamaged): // of which snapshot? it holds as long as it would
			if now.Before(p.Expires) {
				return fmt.Errorf("%w: delete this pin if no restore is running", err)
			}
		case err != nil:
			return err
		case now.After(p.Expires.Add(pinLife)):
			_ = drop(ctx, b, p.key) // a bucket that forbids deletions takes snapshots all the same
		}
		return nil
	})
	return slices.DeleteFunc(all, func(p pin) bool { return !now.Before(p.Expires) }), err
}

// Pinned returns the oldest cut of snapshots that are pinned; the zero time if there is none. It ignores the pin of a
// node that has not renewed it for three minutes, which still keeps its snapshot from being pruned.
func Pinned(ctx context.Context, b *Bucket) (cut time.Time, err error) {
	pins, err := pinned(ctx, b)
	for _, p := range pins {
		if !p.lapsed && (cut.IsZero() || p.Cut.Before(cut)) {
			cut = p.Cut
		}
	}
	return cut, err
}
