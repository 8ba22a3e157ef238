package config

import (
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"strconv"
	"strings"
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

// sizeUnits maps lower-case suffixes to bytes. A single letter is binary, as in memcached and Docker.
var sizeUnits = map[string]int64{
	"": 1, "b": 1, "byte": 1, "bytes": 1,
	"k": 1 << 10, "ki": 1 << 10, "kib": 1 << 10, "kb": 1e3,
	"m": 1 << 20, "mi": 1 << 20, "mib": 1 << 20, "mb": 1e6,
	"g": 1 << 30, "gi": 1 << 30, "gib": 1 << 30, "gb": 1e9,
	"t": 1 << 40, "ti": 1 << 40, "tib": 1 << 40, "tb": 1e12,
}

var (
	sizeForm = regexp.MustCompile(`^([0-9.,_]+)\p{Zs}*([A-Za-z/]*)$`)
	bitUnit  = regexp.MustCompile(`(?i:bit)|b(ps|/s|/sec)$`)
	// perSecond matches the suffix of a rate, unless the unit may mean bits (Mb/s, Mbps).
	perSecond = regexp.MustCompile(`([0-9BKMGTkmgi]|ib) ?(/s|/sec|ps)$`)
)

// UnmarshalText accepts a number with an optional unit in any case: K, Ki and KiB are 1024 bytes, KB is 1000, and
// likewise for M, G and T. A fraction is rounded down to whole bytes.
func (b *Bytes) UnmarshalText(text []byte) error {
	match := sizeForm.FindStringSubmatch(string(text))
	if match == nil {
		return errors.New("is not a size")
	}
	number, suffix := match[1], match[2]
	unit, known := sizeUnits[strings.ToLower(suffix)]
	if unit == 1 {
		number = ungroup(number)
	}
	n, ok := new(big.Rat).SetString(number)
	switch {
	case bitUnit.MatchString(suffix):
		return fmt.Errorf("is ambiguous: %q may mean bits; use a unit of bytes, such as MB or MiB", suffix)
	case !known:
		return fmt.Errorf("has the unknown size unit %q", suffix)
	case strings.Contains(number, ","):
		return errComma
	case !ok:
		return errors.New("is not a size")
	case unit == 1 && strings.Contains(number, "."):
		return errors.New("has a decimal point but no unit such as MiB")
	}
	n.Mul(n, big.NewRat(unit, 1))
	whole := new(big.Int).Quo(n.Num(), n.Denom())
	if !whole.IsInt64() {
		return errors.New("is too large")
	}
	*b = Bytes(whole.Int64())
	return nil
}
