// Package amount reads the sizes, numbers and durations that operators write, so that variables and the user file agree
// on them. Its errors complete a sentence whose subject is the text, such as "is not a size".
package amount

import (
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"strconv"
	"strings"
)

// ErrComma is the error for a comma that does not separate the thousands of a whole number.
var ErrComma = errors.New("is ambiguous: a comma may separate decimals or thousands; " +
	"use a decimal point and no thousands separator")

var (
	grouped  = regexp.MustCompile(`^[1-9][0-9]{0,2}([,_][0-9]{3})+$`)
	sizeForm = regexp.MustCompile(`^([0-9.,_]+)\p{Zs}*([A-Za-z/]*)$`)
	bitUnit  = regexp.MustCompile(`(?i:bit)|b(ps|/s|/sec)$`)
)

// sizeUnits maps lower-case suffixes to bytes. A single letter is binary, as in memcached and Docker.
var sizeUnits = map[string]int64{
	"": 1, "b": 1, "byte": 1, "bytes": 1,
	"k": 1 << 10, "ki": 1 << 10, "kib": 1 << 10, "kb": 1e3,
	"m": 1 << 20, "mi": 1 << 20, "mib": 1 << 20, "mb": 1e6,
	"g": 1 << 30, "gi": 1 << 30, "gib": 1 << 30, "gb": 1e9,
	"t": 1 << 40, "ti": 1 << 40, "tib": 1 << 40, "tb": 1e12,
}

// ungroup removes thousands separators from an integer.
func ungroup(text string) string {
	if grouped.MatchString(text) {
		return strings.NewReplacer(",", "", "_", "").Replace(text)
	}
	return text
}

// ParseInt accepts a whole number of 32 bits, with optional commas or underscores between the thousands.
func ParseInt(text string) (int, error) {
	n, err := strconv.ParseInt(ungroup(text), 10, 32)
	if errors.Is(err, strconv.ErrRange) {
		return 0, errors.New("is out of range")
	} else if err != nil {
		return 0, errors.New("is not a whole number")
	}
	return int(n), nil
}

// ParseSize accepts a number with an optional unit in any case: K, Ki and KiB are 1024 bytes, KB is 1000, and likewise
// for M, G and T. A fraction is rounded down to whole bytes.
func ParseSize(text string) (int64, error) {
	match := sizeForm.FindStringSubmatch(text)
	if match == nil {
		return 0, errors.New("is not a size")
	}
	number, suffix := match[1], match[2]
	unit, known := sizeUnits[strings.ToLower(suffix)]
	if unit == 1 {
		number = ungroup(number)
	}
	n, ok := new(big.Rat).SetString(number)
	switch {
	case bitUnit.MatchString(suffix):
		return 0, fmt.Errorf("is ambiguous: %q may mean bits; use a unit of bytes, such as MB or MiB", suffix)
	case !known:
		return 0, fmt.Errorf("has the unknown size unit %q", suffix)
	case strings.Contains(number, ","):
		return 0, ErrComma
	case !ok:
		return 0, errors.New("is not a size")
	case unit == 1 && strings.Contains(number, "."):
		return 0, errors.New("has a decimal point but no unit such as MiB")
	}
	n.Mul(n, big.NewRat(unit, 1))
	whole := new(big.Int).Quo(n.Num(), n.Denom())
	if !whole.IsInt64() {
		return 0, errors.New("is too large")
	}
	return whole.Int64(), nil
}
