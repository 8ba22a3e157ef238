package secure

import (
	"context"
	"hash/maphash"
	"net/netip"
	"sync"
	"time"
)

const (
	// FreeFailures is how many recent failures a source may have before it is delayed.
	FreeFailures = 5
	// MaxDelay is the longest delay of one attempt.
	MaxDelay = time.Second

	firstDelay = MaxDelay / 16
	// forgetEvery is the time in which one failure is forgotten.
	forgetEvery = 5 * time.Second
	// maxFailures bounds what is remembered, so that a source is forgiven a minute after its last failure.
	maxFailures   = 12
	throttleSlots = 4096
)

var throttleSeed = maphash.MakeSeed()

// Throttle delays the attempts of a source that keeps failing. It never locks a source out, because behind a load
// balancer one misconfigured client shares its address with all others. Its size is fixed: sources that hash to one
// slot share their failures. The zero value is ready for use.
type Throttle struct {
	mu sync.Mutex
	// forgiven is when all failures of a slot's sources will be forgotten, in Unix nanoseconds.
	forgiven [throttleSlots]int64
}

// Source returns the throttle's name for a remote address, given as ip:port: the IPv4 address, or the /64 network of
// an IPv6 address, all of which one machine can use.
func Source(remote string) string {
	addrPort, err := netip.ParseAddrPort(remote)
	if err != nil {
		return remote
	}
	addr := addrPort.Addr().Unmap()
	if addr.Is4() {
		return addr.String()
	}
	return netip.PrefixFrom(addr, 64).Masked().String()
}

func (t *Throttle) slot(source string) *int64 {
	return &t.forgiven[maphash.String(throttleSeed, source)%throttleSlots]
}

// Fail records a failed attempt.
func (t *Throttle) Fail(source string) {
	now := time.Now().UnixNano()
	t.mu.Lock()
	defer t.mu.Unlock()
	slot := t.slot(source)
	*slot = min(max(*slot, now)+int64(forgetEvery), now+maxFailures*int64(forgetEvery))
}

// Delay returns how long the source's next attempt must wait. It doubles with each failure beyond FreeFailures.
func (t *Throttle) Delay(source string) time.Duration {
	t.mu.Lock()
	left := time.Duration(*t.slot(source) - time.Now().UnixNano())
	t.mu.Unlock()
	failures := min((left+forgetEvery-1)/forgetEvery, maxFailures)
	if failures <= FreeFailures {
		return 0
	}
	return min(firstDelay<<(failures-FreeFailures-1), MaxDelay)
}

// Wait sleeps for the source's Delay, or until ctx ends. To slow down the guessing of a weak secret, wait before
// every verdict: if only failures waited, a prompt reply would give the verdict away.
func (t *Throttle) Wait(ctx context.Context, source string) error {
	delay := t.Delay(source)
	if delay == 0 {
		return nil
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(delay):
		return nil
	}
}
