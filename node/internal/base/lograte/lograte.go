// Package lograte limits how often a recurring message is logged.
package lograte

import (
	"sync"
	"time"
)

// maxKeys bounds the memory of a Limiter. When it is reached, all keys are forgotten.
const maxKeys = 1024

// Limiter limits each kind of message separately. The zero value is ready for use. It is safe for concurrent use.
type Limiter struct {
	mu   sync.Mutex
	last map[string]time.Time
}

// Allow reports whether to log the message with that key, which is the case at most once in each interval.
func (l *Limiter) Allow(key string, interval time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	last, known := l.last[key]
	if known && time.Since(last) < interval {
		return false
	}
	if l.last == nil || !known && len(l.last) >= maxKeys {
		l.last = map[string]time.Time{}
	}
	l.last[key] = time.Now()
	return true
}
