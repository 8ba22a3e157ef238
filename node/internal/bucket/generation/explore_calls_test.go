package generation_test

// This file makes the calls of the product that the actors' steps consist of.

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/generation"
)

const clusterName = "kai"

type method string

const (
	ownRead             method = "Own.Read"
	ownCurrent          method = "Own.Current"
	ownCompleteWithTail method = "Own.CompleteWithTail"
	ownComplete         method = "Own.Complete"
	ownWake             method = "Own.Wake"
	ownTakeOver         method = "Own.TakeOver"
	ownAdopt            method = "Own.Adopt"
	registryGround      method = "Registry.Ground"
	registryNewest      method = "Registry.Newest"
	registryClaim       method = "Registry.Claim"
	stateAdmit          method = "State.Admit"
	operatorEnd         method = "State.End by an operator"
	recoveryEnd         method = "State.End by a recovery"
)

// cluster is the comparable part of a ring.Founding.
type cluster struct {
	id         string
	generation uint32
	snapshot   string
}

func (c cluster) founding() ring.Founding {
	return ring.Founding{
		Name: clusterName, ClusterID: c.id, Generation: c.generation, Snapshot: c.snapshot, Claimed: true,
	}
}

// memory is the content of a generation.Memory.
type memory struct {
	stored   string
	verified bool
}

// call is a method with all of its inputs. Inputs that the method does not take are zero, so that actors share calls.
type call struct {
	method      method
	clock       clock
	cluster     cluster
	memory      memory
	suspended   uint32
	hibernation uint32
	snapshot    string
	state       *generation.State // from intern
}

// result is what the callers use of a call's results.
type result struct {
	failed bool
	// state is from intern. It is also set with ErrHibernationUnknown, despite which a generation can be sealed.
	state    *generation.State
	standing generation.Standing
	// holder is the registered cluster that Claim has returned, or the one in Ground.Founded.
	holder string
	// These are the other fields of a membership.Ground.
	generation              uint32
	snapshot                string
	hibernated, provisional bool
}

// clock stands still, so that an actor which repeats a step reaches the same state. Each actor has another time, so
// that the records of two actors are never identical.
type clock int

func (c clock) Now() time.Time { return time.Unix(int64(c), 0) }

// metaStore is a cluster.Meta with one value.
type metaStore struct {
	mu    sync.Mutex
	value string
}

func (m *metaStore) Meta(string) ([]byte, error) { return []byte(m.load()), nil }

func (m *metaStore) PutMeta(_ string, value []byte, done interface{ Committed(error) }) {
	m.mu.Lock()
	m.value = string(value)
	m.mu.Unlock()
	done.Committed(nil)
}

func (m *metaStore) load() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.value
}

// knownStates holds one pointer for each distinct generation.State, which makes calls and results comparable.
type knownStates map[string]*generation.State

func (k knownStates) intern(s generation.State) *generation.State {
	s = generation.Through(s, nil)
	flat := s
	flat.Registration, flat.Seal = nil, nil
	key := fmt.Sprint(flat, s.Registration, s.Seal)
	if k[key] == nil {
		k[key] = &s
	}
	return k[key]
}

// run makes the call.
func (c call) run(ctx context.Context, b *backup.Bucket, m *generation.Memory, known knownStates) (r result) {
	open := func(context.Context) (*backup.Bucket, error) { return b, nil }
	own := generation.Own{Bucket: open, Founding: c.cluster.founding(), Memory: m}
	registry := generation.Registry{Bucket: open, Name: clusterName}
	var s generation.State
	var err error
	switch c.method {
	case ownRead:
		s, err = own.Read(ctx)
	case ownCurrent:
		s, err = own.Current(ctx)
	case ownCompleteWithTail:
		err = own.CompleteWithTail(ctx, c.hibernation, c.snapshot)
	case ownComplete:
		err = own.Complete(ctx, c.hibernation, c.snapshot)
	case ownWake:
		err = own.Wake(ctx, c.hibernation)
	case ownTakeOver:
		err = own.TakeOver(ctx)
	case ownAdopt:
		err = own.Adopt(ctx)
	case registryGround:
		r, err = ground(ctx, registry)
	case registryNewest:
		if s, err = registry.Newest(ctx); errors.Is(err, generation.ErrHibernationUnknown) {
			return result{failed: true, state: known.intern(s)}
		}
	case registryClaim:
		var holder ring.Founding
		holder, err = registry.Claim(ctx, c.cluster.founding())
		r.holder = holder.ClusterID
	case stateAdmit:
		ready := func() bool { return true }
		r.standing, err = generation.Through(*c.state, b).Admit(ctx, c.cluster.founding(), ready)
	case operatorEnd:
		seal := backup.Sealed{Snapshot: c.snapshot, At: b.Now(), Lost: true, Latest: true}
		_, err = generation.AtRegistration(b, c.state.Registration).End(ctx, seal)
	case recoveryEnd:
		seal := backup.Sealed{Snapshot: c.snapshot, At: b.Now(), Lost: true, Hibernated: true}
		_, err = generation.Through(*c.state, b).End(ctx, seal)
	}
	if err != nil {
		return result{failed: true}
	}
	r.state = known.intern(s)
	return r
}

func ground(ctx context.Context, registry generation.Registry) (result, error) {
	g, err := registry.Ground(ctx)
	r := result{generation: g.Generation, snapshot: g.Snapshot, hibernated: g.Hibernated, provisional: g.Provisional}
	if g.Founded != nil {
		r.holder = g.Founded.ClusterID
	}
	return r, err
}
