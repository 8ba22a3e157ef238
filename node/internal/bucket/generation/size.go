package generation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"

	"golang.org/x/sync/errgroup"

	"kai/backup"
	"kai/node/internal/cluster/membership"
)

// size estimates the bytes of one replica of a snapshot or tail. The log may add records or only replace those of its
// base, so it is counted separately.
type size struct{ base, log int64 }

// size leaves out what is damaged or has another key: taking over or loading the snapshot reports that.
func (s State) size(ctx context.Context) (total size, err error) {
	unlessUnusable := func(err error) error {
		unusable := backup.IsDamage(err) || errors.Is(err, backup.ErrKey) || errors.Is(err, backup.ErrUnauthenticated)
		if err == nil || unusable {
			return nil
		}
		return fmt.Errorf("cannot read the size of snapshot %s: %w", s.Snapshot, err)
	}
	var tail errgroup.Group
	if backup.IsTail(s.Snapshot) {
		tail.Go(func() error {
			t, err := backup.OpenTail(ctx, s.bucket, s.Snapshot)
			if err != nil {
				return unlessUnusable(err)
			}
			for _, l := range t.Logs {
				for _, o := range l.Objects {
					total.log += o.Size
				}
			}
			return nil
		})
	}
	m, err := backup.Open(ctx, s.bucket, backup.BaseOf(s.Snapshot))
	if err == nil {
		for _, e := range m.Entries {
			total.base += e.Bytes
		}
	}
	err = cmp.Or(tail.Wait(), unlessUnusable(err))
	return total, err
}

// measure compares the snapshot that the successor of s starts from with this node's disk.
func (r Registry) measure(ctx context.Context, s State, g *membership.Ground) error {
	if r.Room == nil || s.Snapshot == "" {
		return nil
	}
	bytes, err := s.size(ctx)
	if err != nil {
		return r.failed(err)
	}
	free := r.Room()
	g.MinNodes = 1
	if bytes.base > max(free, 1) { // up to N nodes each hold everything
		g.MinNodes = int(min(int64(r.Replicas)*bytes.base/max(free, 1)+1, math.MaxInt32))
	}
	room := float64(free)
	if r.SetAside != nil {
		room += float64(r.SetAside())
	}
	g.MinSize, g.MaxSize = float64(bytes.base)/max(room, 1), float64(bytes.base+bytes.log)/max(room, 1)
	return nil
}

// checkRoom fails unless one disk has room for the snapshot of s. room may be nil.
func (s State) checkRoom(ctx context.Context, room func() int64) error {
	if room == nil {
		return nil
	}
	bytes, err := s.size(ctx)
	if err == nil && bytes.base > max(room(), 1) {
		return errors.New("this node has no room to load the snapshot beside its old data: " +
			"start the other old nodes, or empty ones")
	}
	return err
}
