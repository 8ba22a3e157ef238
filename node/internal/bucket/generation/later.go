package generation

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
)

const (
	// laterMeta is where a disk stores the Sighting of a later generation, as JSON.
	laterMeta = "later generation"
	// overruledMeta is where it stores Later.overruled.
	overruledMeta = "overruled generation"
	// maxStrangers bounds Later.strangers.
	maxStrangers = 64
)

// Sighting describes a registered generation. Nodes gossip that of their own.
type Sighting struct {
	Number uint32 `json:"number"`
	// Cluster is empty if the generation was seen in a listing of the bucket.
	Cluster string `json:"cluster,omitempty"`
	// Follows is the cluster whose seal the generation has started from, if that is known.
	Follows string `json:"follows,omitempty"`
}

// Succeeds reports whether the generation has certainly replaced cluster f. One that merely has a higher number may
// belong to an unrelated cluster of the same name, in another bucket.
func (s Sighting) Succeeds(f ring.Founding) bool { return s.Follows == f.ClusterID }

// Later is what a disk has heard of a generation after its own. While it holds a Sighting, the node must not serve. It
// is safe for concurrent use, and no method waits for the disk.
type Later struct {
	meta    cluster.Meta
	changed chan struct{}

	mu        sync.Mutex
	heard     *Sighting
	strangers map[string]bool // the clusters that Dismiss was called for
	overruled string          // the cluster that Overrule was last called for
}

// LoadLater reads a disk's Later.
func LoadLater(meta cluster.Meta) (*Later, error) {
	l := &Later{meta: meta, changed: make(chan struct{}, 1), strangers: map[string]bool{}}
	stored, err := meta.Meta(laterMeta)
	if err == nil && len(stored) > 0 {
		err = json.Unmarshal(stored, &l.heard)
	}
	if err == nil {
		stored, err = meta.Meta(overruledMeta)
		l.overruled = string(stored)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read what the data directory knows about later generations: %w", err)
	}
	return l, nil
}

// Heard returns the later generation, or nil.
func (l *Later) Heard() *Sighting {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.heard
}

// Changed receives a value after Hear has changed the result of Heard. It supports one receiver.
func (l *Later) Changed() <-chan struct{} { return l.changed }

// Hear records s unless it is no sign that cluster f has ended, or an equally certain one is recorded.
func (l *Later) Hear(f ring.Founding, s Sighting) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.heard != nil && l.heard.Succeeds(f) || s.Cluster != "" && s.Cluster == l.overruled {
		return
	}
	if !s.Succeeds(f) && (l.heard != nil || s.Number <= f.Generation || l.strangers[s.Cluster]) {
		return
	}
	l.set(&s)
	select {
	case l.changed <- struct{}{}:
	default:
	}
}

// Dismiss forgets s, which Heard has returned, because it has turned out not to concern this cluster.
func (l *Later) Dismiss(s *Sighting) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s == nil || l.heard != s {
		return
	}
	if len(l.strangers) == maxStrangers {
		clear(l.strangers)
	}
	if s.Cluster != "" {
		l.strangers[s.Cluster] = true
	}
	l.set(nil)
}

// Overrule forgets the later generation for good, because an operator has chosen this cluster over it. Its nodes cannot
// stop this one again.
func (l *Later) Overrule() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.heard != nil {
		l.overruled = l.heard.Cluster
		l.meta.PutMeta(overruledMeta, []byte(l.overruled), cluster.CommitFunc(func(error) {}))
		l.set(nil)
	}
}

// set ignores a failure of the disk, after which the node does not vote.
func (l *Later) set(s *Sighting) {
	l.heard = s
	stored, _ := json.Marshal(s) // strings and numbers only
	l.meta.PutMeta(laterMeta, stored, cluster.CommitFunc(func(error) {}))
}

// Confirm is Read for a node that is about to serve. It also fails if the bucket has a later generation but no seal of
// this one. If the generation is the bucket's newest, Confirm dismisses a sighting that is not certain.
func (o Own) Confirm(ctx context.Context) (State, error) {
	heard := o.Later.Heard() // first, because the reads say nothing about a generation that begins after them
	s, err := o.Read(ctx)
	if err == nil && s.Phase != Sealed && s.Phase != Absent {
		err = o.checkNoLater(ctx, s)
	}
	newest := err == nil && s.Phase != Sealed || errors.Is(err, ErrShared)
	if newest && heard != nil && !heard.Succeeds(o.Founding) {
		o.Later.Dismiss(heard)
	}
	return s, err
}

// checkNoLater returns an error, and tells Later, if the bucket has a later generation. s is the result of a read
// that has found no seal of this cluster.
func (o Own) checkNoLater(ctx context.Context, s State) error {
	last, err := backup.LastGeneration(ctx, s.bucket, s.Name)
	if err != nil {
		return err
	}
	seen := Sighting{Number: last}
	if s.Cluster != o.Founding.ClusterID && 0 < last && last <= s.Number {
		// An orphan whose number was unknown has been registered under a lower one, in order to be sealed.
		renumbered, err := backup.NewestRegistration(ctx, s.bucket, o.Founding.ClusterID)
		if err != nil || renumbered == nil {
			return err
		}
		if renumbered.Cluster == o.Founding.ClusterID && renumbered.Generation == s.Number {
			return nil // a peer has just registered the cluster
		}
		seen.Follows = o.Founding.ClusterID
	} else if last <= s.Number {
		return nil
	}
	if o.Later != nil {
		o.Later.Hear(o.Founding, seen)
	}
	return fmt.Errorf("generation %d of cluster %q has already ended, because the bucket holds generation %d: if "+
		"KAI_BACKUP_URL and KAI_CLUSTER are right, restart this node with an empty data directory, "+
		"and keep the old one",
		s.Number, s.Name, last)
}
