package amount

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

const day = 24 * time.Hour

var (
	durationTerm  = regexp.MustCompile(`^([0-9]*\.?[0-9]+)\p{Zs}*(\pL*)\p{Zs}*`)
	durationUnits = map[string]time.Duration{
		"ns": time.Nanosecond, "us": time.Microsecond, "µs": time.Microsecond,
		"ms": time.Millisecond, "msec": time.Millisecond, "millisecond": time.Millisecond,
		"s": time.Second, "sec": time.Second, "second": time.Second,
		"m": time.Minute, "min": time.Minute, "minute": time.Minute,
		"h": time.Hour, "hr": time.Hour, "hour": time.Hour,
		"d": day, "day": day, "w": 7 * day, "week": 7 * day,
	}
)

// ParseDuration extends time.ParseDuration with days, weeks, spaces, upper case and unit names such as "minutes".
func ParseDuration(text string) (time.Duration, error) {
	if d, err := time.ParseDuration(text); err == nil {
		return d, nil
	}
	if strings.Contains(text, ",") {
		return 0, ErrComma
	}
	var total float64
	for rest := text; ; {
		term := durationTerm.FindStringSubmatch(rest)
		if term == nil {
			return 0, errors.New("is not a duration")
		}
		number, name := term[1], strings.ToLower(term[2])
		if len(name) > 2 {
			name = strings.TrimSuffix(name, "s")
		}
		unit, known := durationUnits[name]
		switch {
		case name == "":
			return 0, fmt.Errorf("is ambiguous: %[1]s has no unit; use for example %[1]ss for seconds", number)
		case term[2] == "M" && rest == text:
			return 0, errors.New("is ambiguous: M may mean minutes or months; use m for minutes or d for days")
		case !known:
			return 0, fmt.Errorf("has the unknown unit %q; use ms, s, m, h, d or w", term[2])
		}
		n, _ := strconv.ParseFloat(number, 64) // overflow yields +Inf
		if total += math.Round(n * float64(unit)); total >= math.MaxInt64 {
			return 0, errors.New("is out of range")
		}
		if rest = rest[len(term[0]):]; rest == "" {
			return time.Duration(total), nil
		}
	}
}
