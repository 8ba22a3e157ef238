package pace

import (
	"sync"
	"time"
)

const (
	// requestsPerHedge is how many requests earn one hedge.
	requestsPerHedge = 10
	// hedgeEvery earns one more, so that hedging resumes even if every client is waiting.
	hedgeEvery = 10 * time.Millisecond
	// burst is the most that can be saved. It covers the requests that are in flight when a node stalls.
	burst = 2048
)

// Budget limits speculative work, so that it cannot amplify an overload. The zero Budget is full.
type Budget struct {
	mu    sync.Mutex
	spent int64
	begun bool
}

// Spend reports whether cost hedges may be sent. requests is the number of requests since the start.
func (b *Budget) Spend(now time.Duration, requests uint64, cost int) bool {
	earned := int64(requests/requestsPerHedge) + int64(now/hedgeEvery)
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.begun || b.spent < earned-burst {
		b.begun, b.spent = true, earned-burst
	}
	if b.spent+int64(cost) > earned {
		return false
	}
	b.spent += int64(cost)
	return true
}
