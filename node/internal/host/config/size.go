package config

import (
	"regexp"
	"strconv"

	"kai/node/internal/base/amount"
)

// Bytes is a size in bytes.
type Bytes int64

var binaryUnits = [...]struct {
	suffix string
	size   int64
}{{"TiB", 1 << 40}, {"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}}

// String uses the largest binary unit that is exact.
func (b Bytes) String() string {
	for _, u := range binaryUnits {
		if b != 0 && int64(b)%u.size == 0 {
			return strconv.FormatInt(int64(b)/u.size, 10) + u.suffix
		}
	}
	return strconv.FormatInt(int64(b), 10)
}

// Round formats b with one decimal in the largest binary unit that it reaches.
func (b Bytes) Round() string {
	for _, u := range binaryUnits {
		if int64(b) >= u.size {
			return strconv.FormatFloat(float64(b)/float64(u.size), 'f', 1, 64) + u.suffix
		}
	}
	return strconv.FormatInt(int64(b), 10) + "B"
}

// perSecond matches the suffix of a rate, unless the unit may mean bits (Mb/s, Mbps).
var perSecond = regexp.MustCompile(`([0-9BKMGTkmgi]|ib) ?(/s|/sec|ps)$`)

// UnmarshalText accepts what amount.ParseSize does.
func (b *Bytes) UnmarshalText(text []byte) error {
	n, err := amount.ParseSize(string(text))
	if err == nil {
		*b = Bytes(n)
	}
	return err
}
