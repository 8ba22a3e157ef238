package placement

import "time"

const (
	// budgetStart is the rate at which work begins while clients are served.
	budgetStart = 32 << 20
	// budgetFloor is the lowest rate, which keeps work going whatever its effect on clients.
	budgetFloor = 4 << 20
	// The rate doubles until the budget is first exceeded. After that it moves in smaller steps.
	budgetRampUp, budgetUp, budgetDown = 2, 1.25, 0.7
)

// followBudget sets the rate from the clients' latency. p.mu is held.
func (p *Pacer) followBudget(m measurement) {
	now, most := m.to, float64(p.o.Most)
	rate, idle := p.rate, now.Sub(p.spent) > maxPace+2*paceEvery
	probed := p.baseline.probing()
	if idle || p.silent > unknownAfter {
		p.baseline.observeIdle(m)
	} else {
		p.baseline.observeWork(m)
	}
	switch {
	case p.silent > unknownAfter && (p.o.Served == nil || p.unused > unknownAfter):
		rate = most // no client depends on this node
	case p.silent > unknownAfter:
		rate = budgetStart // it serves writes or other nodes' reads, whose latency it cannot see
	case idle:
		rate, p.early = budgetStart, true
	case p.baseline.probing():
		if rate = 0; !probed {
			p.beforeProbe = p.rate
		}
	case probed:
		rate = p.beforeProbe
	case !m.ok:
		return
	default:
		// The work may be slower than the rate allows. Steps start from its real rate, so that a cut has an effect.
		used := float64(p.charged) / now.Sub(p.chargedSince).Seconds()
		switch slow := m.latency > p.baseline.target(); {
		case slow && p.charged > 0:
			rate, p.early = min(rate, used)*budgetDown, false
		case slow, used < rate/2: // the rate is not what matters
		case p.early:
			rate *= budgetRampUp
		default:
			rate *= budgetUp
		}
	}
	rate = min(max(rate, float64(p.o.Least), budgetFloor), most)
	if debt := p.free.Sub(now); debt > 0 { // bytes already taken are paid for at the new rate
		p.free = now.Add(time.Duration(float64(debt) * p.rate / rate))
	}
	p.rate, p.charged, p.chargedSince = rate, 0, now
}

// Unbudgeted returns a pacer for work that must not yield to clients. It waits only for PacerOptions.Most, which it
// shares with p. It needs no Run.
func (p *Pacer) Unbudgeted() *Pacer {
	if p == nil || p.ceiling == nil {
		return p
	}
	return p.ceiling
}
