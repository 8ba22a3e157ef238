package config

import (
	"errors"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/caarlos0/env/v11"

	"kai/node/internal/base/amount"
	"kai/node/internal/base/ring"
)

var parsers = map[reflect.Type]env.ParserFunc{
	reflect.TypeFor[ring.Quorum]():   parseQuorum,
	reflect.TypeFor[ring.Weight]():   parseWeight,
	reflect.TypeFor[int]():           parseInt,
	reflect.TypeFor[float64]():       parseRatio,
	reflect.TypeFor[bool]():          parseBool,
	reflect.TypeFor[time.Duration](): func(text string) (any, error) { return amount.ParseDuration(text) },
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
