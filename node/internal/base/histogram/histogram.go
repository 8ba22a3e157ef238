// Package histogram defines the buckets in which request latencies are counted. They are narrow enough for percentiles
// within 10% from 1 µs to 100 s, and every bound of the 1-2-5 series is one of theirs, so that they add up to the
// buckets of the metrics.
package histogram

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"math"
	"math/bits"
	"time"
)

// decade holds the upper bounds within a factor of ten, in hundredths. No bound is 18% above the previous one.
var decade = [...]time.Duration{115, 130, 150, 175, 200, 230, 270, 315, 370, 430, 500, 580, 670, 770, 880, 1000}

// Buckets counts eight decades, one bucket below them and one above.
const Buckets = 8*len(decade) + 2

// bounds are the inclusive upper bounds.
var bounds = func() (b [Buckets]time.Duration) {
	b[0], b[Buckets-1] = time.Microsecond, math.MaxInt64
	for i := range Buckets - 2 {
		b[i+1] = b[i-i%len(decade)] * decade[i%len(decade)] / 100
	}
	return b
}()

// lowest holds the first bucket that a duration can belong to, by its bit length and the three bits after its first.
var lowest = func() (table [64][8]uint8) {
	for length := 4; length < len(table); length++ {
		for next := range table[length] {
			for time.Duration(8+next)<<(length-4) > bounds[table[length][next]] {
				table[length][next]++
			}
		}
	}
	return table
}()

// Index returns the bucket of d. It takes a table lookup and one or two comparisons.
func Index(d time.Duration) int {
	if d <= time.Microsecond {
		return 0
	}
	length := bits.Len64(uint64(d))
	i := int(lowest[length][d>>(length-4)&7])
	for d > bounds[i] {
		i++
	}
	return i
}

// Counts has the number of requests in each bucket.
type Counts [Buckets]uint64

// Percentile returns the latency that a share of the requests did not exceed, and false if there were none. It is the
// geometric middle of their bucket, which is within 9% of both ends.
func (c *Counts) Percentile(share float64) (time.Duration, bool) {
	var total, seen uint64
	for _, n := range c {
		total += n
	}
	rank := max(1, uint64(math.Ceil(share*float64(total))))
	for i, n := range c {
		switch seen += n; {
		case seen < rank:
		case i == 0 || i == Buckets-1:
			return bounds[max(0, i-1)], true
		default:
			return time.Duration(math.Sqrt(float64(bounds[i-1]) * float64(bounds[i]))), true
		}
	}
	return 0, false
}

// Spread adds n requests of which it is only known that they took more than from and at most to.
func (c *Counts) Spread(n uint64, from, to time.Duration) {
	for i, last := Index(from+1), Index(to); i <= last; i++ {
		part := n / uint64(last-i+1)
		c[i], n = c[i]+part, n-part
	}
}

// MarshalText encodes the counts as varints in base64, so that an hour of them fits into one message. A zero is
// followed by the number of further zeros.
func (c Counts) MarshalText() ([]byte, error) {
	var packed []byte
	for i, n := range c {
		switch {
		case n > 0:
			packed = binary.AppendUvarint(packed, n)
		case i > 0 && c[i-1] == 0:
			packed[len(packed)-1]++
		default:
			packed = append(packed, 0, 0)
		}
	}
	return base64.StdEncoding.AppendEncode(nil, packed), nil
}

// UnmarshalText reverses MarshalText.
func (c *Counts) UnmarshalText(text []byte) error {
	packed, err := base64.StdEncoding.AppendDecode(nil, text)
	if err != nil {
		return err
	}
	*c = Counts{}
	for i := 0; i < len(c); i++ {
		n, size := binary.Uvarint(packed)
		if size <= 0 || n == 0 && size == len(packed) {
			return errors.New("the latency histogram is malformed")
		}
		if c[i], packed = n, packed[size:]; n == 0 {
			i, packed = i+int(packed[0]), packed[1:]
		}
	}
	return nil
}
