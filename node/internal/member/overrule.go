package member

import "context"

// awaitsBucket reports whether only the bucket keeps a hibernated node from resuming.
func (m *Member) awaitsBucket() bool {
	return m.Drain.AwaitsBucket() && !m.Seal.Ended() && m.later.Heard() == nil
}

// vouch reports whether the node waits for its bucket, either to confirm its generation or to end a hibernation. With
// confirmed, an operator has ruled out a successor, and the node stops waiting.
func (m *Member) vouch(confirmed bool) (waits bool, err error) {
	hibernation, _ := m.Seal.Suspended()
	unconfirmed, hibernated := m.unconfirmed.Load(), m.awaitsBucket()
	if !confirmed || !unconfirmed && !hibernated {
		return unconfirmed || hibernated, nil
	}
	m.log.Warn("an operator has confirmed that this cluster has not been replaced")
	if unconfirmed {
		m.vouched.Store(true)
		return true, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), generationPatience)
	defer cancel()
	if err := m.memory.OweClaim(ctx, hibernation); err != nil {
		return true, err
	}
	return true, m.Seal.Resume(ctx, hibernation)
}
