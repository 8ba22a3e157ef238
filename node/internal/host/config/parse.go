package config

import (
	"errors"
	"fmt"
	"math"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/caarlos0/env/v11"

	"kai/node/internal/base/amount"
	"kai/node/ring"
)

var parsers = map[reflect.Type]env.ParserFunc{
	reflect.TypeFor[ring.Quorum]():   parseQuorum,
	reflect.TypeFor[ring.Weight]():   parseWeight,
	reflect.TypeFor[int]():           parseInt,
	reflect.TypeFor[float64]():       parseRatio,
	reflect.TypeFor[bool]():          parseBool,
	reflect.TypeFor[time.Duration](): func(text string) (any, error) { return ParseDuration(text) },
}

func parseInt(text string) (any, error) { return amount.ParseInt(text) }

func parseRatio(text string) (any, error) {
	number, percent := strings.CutSuffix(text, "%")
	f, err := strconv.ParseFloat(trim(number), 64)
	switch {
	case strings.Contains(text, ","):
		return nil, amount.ErrComma
	case err != nil:
		return nil, errors.New("is not a number")
	case percent:
		f /= 100
	}
	return f, nil
}

func parseWeight(text string) (any, error) {
	w, err := ring.ParseWeight(text)
	if strings.Contains(text, ",") {
		return nil, amount.ErrComma
	}
	return w, err
}

func parseBool(text string) (any, error) {
	switch strings.ToLower(text) {
	case "1", "t", "true", "y", "yes", "on", "enable", "enabled":
		return true, nil
	case "0", "f", "false", "n", "no", "off", "disable", "disabled":
		return false, nil
	}
	return nil, errors.New("is neither true nor false")
}

var quorumForm = regexp.MustCompile(`^0*(\d{1,5}) *[:,/] *0*(\d{1,5}) *[:,/] *0*(\d{1,5})$`)

func parseQuorum(text string) (any, error) {
	match := quorumForm.FindStringSubmatch(text)
	if match == nil {
		return nil, errors.New("is not three numbers N:R:W")
	}
	var q ring.Quorum
	for i, n := range []*int{&q.N, &q.R, &q.W} {
		*n, _ = strconv.Atoi(match[i+1]) // at most five digits
	}
	return q, nil
}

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
		return 0, amount.ErrComma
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
