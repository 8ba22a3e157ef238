// Package generation is the state machine that decides which cluster of a name may serve. It alone reads and writes
// registrations, hibernations, claims and seals, which package backup stores. See DESIGN.md.
package generation

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"kai/backup"
	"kai/node/internal/base/ring"
)

// Opener returns a shared handle of the bucket.
type Opener = func(context.Context) (*backup.Bucket, error)

// Phase is where a generation stands.
type Phase uint8

const (
	// Absent means that no cluster is registered for the generation.
	Absent Phase = iota
	// Open means that the registered cluster may serve.
	Open
	// Hibernated means that the bucket has every acknowledged write. The old disks or empty nodes may claim it.
	Hibernated
	// TakenOver means that empty nodes have won that claim. The seal has yet to be written.
	TakenOver
	// Sealed means that the generation has ended, and that the next one may be registered.
	Sealed
)

func (p Phase) String() string {
	return [...]string{"Absent", "Open", "Hibernated", "TakenOver", "Sealed"}[p]
}

// State is what the bucket said about one generation at some time. It may be outdated, so each transition is a
// conditional write, which changes nothing if another actor was first.
type State struct {
	Phase  Phase
	Name   string
	Number uint32
	// Cluster is the ID of the cluster that holds or has held the generation.
	Cluster string
	// Hibernation is the number of the first hibernation from which the generation's own nodes have not resumed.
	Hibernation uint32
	// Snapshot is the snapshot or tail that the next generation would start from. It is empty in Absent and Open, and
	// after a seal that passes nothing on.
	Snapshot string
	// Registration is nil in Absent. It may be nil in Sealed.
	Registration *backup.Founded
	// Seal is nil unless the phase is Sealed.
	Seal *backup.Sealed

	bucket *backup.Bucket
}

// ErrHibernationUnknown means that a generation is registered and has no seal, but that its hibernations could not be
// read. The State that comes with this error is the one at the registration, which is enough to End the generation.
var ErrHibernationUnknown = errors.New("cannot read the cluster's hibernations")

// Read returns the state of one generation of a name.
func Read(ctx context.Context, b *backup.Bucket, name string, number uint32) (State, error) {
	return read(ctx, b, name, number, 0)
}

// read is Read with the argument claimed of backup.ReadGeneration.
func read(ctx context.Context, b *backup.Bucket, name string, number, claimed uint32) (State, error) {
	s := Unregistered(b, name, number)
	r, err := backup.ReadGeneration(ctx, s.bucket, name, number, claimed)
	switch {
	case r.Sealed != nil: // a seal is final, so it does not matter what else could be read
		s.Registration, s.Hibernation = r.Founded, max(1, r.Hibernation.Number)
		return s.sealedBy(r.Sealed), nil
	case err != nil || r.Founded == nil:
		return s, err
	}
	s = AtRegistration(b, r.Founded)
	if r.HibernationErr != nil {
		return s, fmt.Errorf("%w: %w", ErrHibernationUnknown, r.HibernationErr)
	}
	s.Hibernation, s.Snapshot = r.Hibernation.Number, r.Hibernation.Snapshot
	if r.Hibernation.TakenOver {
		s.Phase = TakenOver
	} else if s.Snapshot != "" {
		s.Phase = Hibernated
	}
	return s, nil
}

// Newest returns the state of a name's newest generation. If there has been none, that is Absent with number 0.
func Newest(ctx context.Context, b *backup.Bucket, name string) (State, error) {
	number, err := backup.LastGeneration(ctx, b.Unlimited(), name)
	if err != nil || number == 0 {
		return Unregistered(b, name, 0), err
	}
	s, err := Read(ctx, b, name, number)
	if err == nil && s.Phase == Absent {
		err = fmt.Errorf("generation %d of cluster %q is %w: %w; restore its FOUNDED object, "+
			"or run kai backup register on one of its nodes", number, name, backup.ErrDamaged, errNoRegistration)
	}
	return s, err
}

// AtRegistration returns the state that a generation had when it was registered.
func AtRegistration(b *backup.Bucket, f *backup.Founded) State {
	s := Unregistered(b, f.Name, f.Generation)
	s.Phase, s.Cluster, s.Registration = Open, f.Cluster, f
	return s
}

// Unregistered returns the state that a generation has before its registration. Like every State, it is exempt from
// the bucket's rate limits, which a load may have used up for minutes.
func Unregistered(b *backup.Bucket, name string, number uint32) State {
	return State{Name: name, Number: number, Hibernation: 1, bucket: b.Unlimited()}
}

func (s State) sealedBy(seal *backup.Sealed) State {
	s.Phase, s.Cluster, s.Snapshot, s.Seal = Sealed, seal.Cluster, seal.Snapshot, seal
	return s
}

// Next returns the state of the following generation before its registration.
func (s State) Next() State { return Unregistered(s.bucket, s.Name, s.Number+1) }

// Superseded reports whether empty nodes have the right to continue from Snapshot without an operator.
func (s State) Superseded() bool {
	return s.Phase == TakenOver || s.Phase == Sealed && s.Seal.Hibernated
}

// Resumable reports whether empty nodes can continue from Snapshot without an operator, or have done so.
func (s State) Resumable() bool { return s.Phase == Hibernated || s.Superseded() }

// Saved is Resumable, but false after a recovery: only a hibernation's Snapshot has every acknowledged write.
func (s State) Saved() bool { return s.Resumable() && (s.Seal == nil || !s.Seal.Lost) }

// Founding decodes the registration, which the state must have, for a node that may join its cluster.
func (s State) Founding() (founding ring.Founding, err error) {
	f := s.Registration
	err = json.Unmarshal(f.Founding, &founding)
	if err == nil && (founding.ClusterID != f.Cluster || founding.Generation != f.Generation) {
		err = fmt.Errorf("it names cluster %s but describes generation %d of cluster %s",
			f.Cluster, founding.Generation, founding.ClusterID)
	}
	if err != nil {
		err = fmt.Errorf("the bucket's registration of generation %d of cluster %q is invalid: %w; "+
			"restore its FOUNDED object, or use another prefix or KAI_CLUSTER", f.Generation, f.Name, err)
	}
	return founding, err
}

func (s State) stored() backup.Generation {
	return backup.Generation{Name: s.Name, Number: s.Number, Cluster: s.Cluster}
}
