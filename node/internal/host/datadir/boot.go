package datadir

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"math"
	"time"

	"kai/node/internal/cluster/membership"
)

// A boot count is used up only once a peer has admitted it. Otherwise restarts, or hours of waiting, would raise the
// count of a rolled-back directory until peers admitted it, and it would vote with data that it has lost.
//
// A peer may admit a count without the node's learning of it. So the starts that share a count form a series, whose
// number is the upper half of their process numbers. A node that is rejected for a start of its own series goes on with
// the next count. So does one that is admitted with a repeated count, because a copy from before that start has the
// same series.

// bootInterval is how often a running node raises its boot count, so that peers also detect a rollback to a copy made
// since the last start.
const bootInterval = time.Hour

// Files are the other files of a data directory on which its boot count depends, and the way to store that.
type Files struct {
	Founding membership.FoundingStore
	Starts   membership.StartsFile
	Save     func(Identity) error
}

// Start returns the identity of the next start of a directory that has id, and stores it.
func (id Identity) Start(files Files, random uint64) (Identity, error) {
	id.save, id.admitted, id.Process = files.Save, make(chan struct{}, 1), max(random, 1)
	if id.repeated = id.Series != 0; id.repeated {
		id.Process = uint64(id.Series)<<32 | random&math.MaxUint32
		return id, nil
	}
	// A boot count of 1 means a first start to other components, so that one is never repeated.
	if id.Boot++; id.Boot > 1 && !id.isAlone(files) {
		id.Process |= 1 << 63 // so that the series is not 0
		id.Series = uint32(id.Process >> 32)
	}
	return id, id.save(id)
}

// isAlone reports whether the node has bootstrapped its cluster by itself and has never met another. Nobody could admit
// its counts.
func (id Identity) isAlone(files Files) bool {
	state, err := files.Founding.Load()
	if err != nil || state.Founded == nil || len(state.Founded.Nodes) != 1 || state.Founded.Nodes[0].ID != id.Node {
		return false
	}
	others, err := membership.StoredBoots(files.Starts)
	return len(others) == 0 && (err == nil || errors.Is(err, fs.ErrNotExist))
}

// Repeats reports whether a process with the boot count of this start is an earlier start of the same directory.
func (id Identity) Repeats(process uint64) bool {
	return id.repeated && uint32(process>>32) == id.Series
}

// NoteAdmitted says that a peer has admitted this process. It does not block.
func (id Identity) NoteAdmitted() {
	select {
	case id.admitted <- struct{}{}:
	default:
	}
}

// Uncount takes back a start that peers have rejected, or that has contacted none.
func (id Identity) Uncount() error {
	if id.Process == 0 { // OpenIdentity has failed before it counted
		return nil
	}
	if !id.repeated {
		id.Boot, id.Series = id.Boot-1, 0
	}
	return id.save(id)
}

// Membership is the part of *membership.Membership that depends on the boot count.
type Membership interface {
	Run(context.Context) error
	SetBoot(uint64)
	Copies() <-chan uint64
}

// RunMembership runs m and maintains the boot count on disk until m stops.
// A start that peers reject is not counted.
func (id Identity) RunMembership(ctx context.Context, m Membership, log *slog.Logger) error {
	stopped := make(chan error, 1)
	go func() { stopped <- m.Run(ctx) }()
	tick := time.NewTicker(bootInterval)
	defer tick.Stop()
	for stored, next := id, id; ; {
		select {
		case err := <-stopped:
			if errors.Is(err, membership.ErrDirectory) {
				err = errors.Join(err, id.Uncount())
			}
			return err
		case <-id.admitted:
			if id.repeated && next.Series != 0 {
				next.Boot++
			}
			next.Series = 0
		case <-tick.C:
			if next.Series == 0 {
				next.Boot = stored.Boot + 1
			}
		case taken := <-m.Copies():
			next.Boot = max(next.Boot, taken+1)
		}
		if next.Boot == stored.Boot && next.Series == stored.Series {
			continue
		}
		if err := id.save(next); err != nil {
			log.Warn("cannot store the boot count, so a rollback of this disk may go undetected; check the disk",
				"error", err)
			continue
		}
		if next.Boot != stored.Boot {
			m.SetBoot(next.Boot)
		}
		stored = next
	}
}
