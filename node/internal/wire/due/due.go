// Package due counts bytes by the time until they may be purged. A replica fills a histogram while it scans a
// partition, and repair learns from it when the next scan is worthwhile.
package due

import (
	"math"
	"time"
)

const (
	// perDoubling is the number of buckets for each doubling of the time, so a bucket is 19% wider than the last.
	perDoubling = 4
	// buckets reach from a second to more than a day.
	buckets = 17*perDoubling + 1
)

// Histogram is empty as the zero value.
type Histogram struct{ bytes [buckets]int64 }

// Add counts bytes that are due after wait. It ignores those beyond the last bucket.
func (h *Histogram) Add(wait time.Duration, bytes int64) {
	if i := int(math.Ceil(perDoubling * math.Log2(max(wait.Seconds(), 1)))); i < buckets {
		h.bytes[i] += bytes
	}
}

// Merge adds what other has counted.
func (h *Histogram) Merge(other *Histogram) {
	for i, bytes := range other.bytes {
		h.bytes[i] += bytes
	}
}

// Until returns a time after which at least so many bytes are due, or false if too few were counted.
func (h *Histogram) Until(bytes int64) (wait time.Duration, ok bool) {
	for i, more := range h.bytes {
		if bytes -= more; bytes <= 0 {
			return time.Duration(math.Exp2(float64(i)/perDoubling) * float64(time.Second)), true
		}
	}
	return 0, false
}
