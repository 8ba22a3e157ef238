package discovery

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v7"
)

// firstCloud returns the first aws: or gce: source of a specification, or empty strings if it has none.
func firstCloud(spec string) (scheme, rest string) {
	for _, one := range split(spec) {
		if scheme, rest, _ = strings.Cut(one, ":"); scheme == "aws" || scheme == "gce" {
			return scheme, rest
		}
	}
	return "", ""
}

// settings parses a source's comma-separated name=value pairs. Values may contain %XX escapes.
func settings(rest string, known ...string) (map[string]string, error) {
	set := map[string]string{}
	for one := range strings.SplitSeq(rest, ",") {
		if one == "" {
			continue
		}
		name, value, ok := strings.Cut(one, "=")
		decoded, err := url.PathUnescape(value)
		switch {
		case !ok || err != nil || decoded == "":
			return nil, fmt.Errorf("%q is not name=value", one)
		case set[name] != "":
			return nil, fmt.Errorf("%q is given twice", name)
		case !slices.Contains(known, name):
			return nil, fmt.Errorf("unknown %q (valid options: %s)", name, strings.Join(known, ", "))
		}
		set[name] = decoded
	}
	return set, nil
}

// defaultPort is KAI_GOSSIP_LISTEN's.
const defaultPort = 11213

func portOf(set map[string]string) (uint16, error) {
	if set["port"] == "" {
		return defaultPort, nil
	}
	n, err := strconv.ParseUint(set["port"], 10, 16)
	if err != nil || n == 0 {
		return 0, fmt.Errorf("port=%s: the port must be a number from 1 to 65535", set["port"])
	}
	return uint16(n), nil
}

// instance is a machine as a cloud's list has it.
type instance struct {
	id, zone string
	addrs    []string // the first that is an address counts
}

// peersOf are the instances that have an address. If the answer must be complete, one without an address is an error.
func peersOf(all []instance, port uint16, complete bool) (peers []Peer, err error) {
	for _, i := range all {
		before := len(peers)
		for _, s := range i.addrs {
			if a, err := netip.ParseAddr(s); err == nil {
				peers = append(peers, Peer{ID: i.id, Zone: i.zone, Addr: netip.AddrPortFrom(a.Unmap(), port).String()})
				break
			}
		}
		if complete && len(peers) == before {
			err = fmt.Errorf("instance %s may be running but has no address; wait until it has started or ended", i.id)
		}
	}
	return peers, err
}

const (
	// cloudTries is how often a page is asked for that was throttled or failed, with waits that double between.
	cloudTries = 5
	cloudWait  = 200 * time.Millisecond
	// cloudCall bounds one request, maxAnswer one answer, maxPages their number.
	cloudCall = 5 * time.Second
	maxAnswer = 16 << 20
	maxPages  = 1000
)

// errTryAgain marks answers that another try may change.
var errTryAgain = errors.New("temporary failure")

// page asks until there is an answer, or an error that another try would not change.
func page(ctx context.Context, ask func(ctx context.Context) error) error {
	var last error
	_, err := backoff.Retry(ctx, func() (any, error) {
		one, cancel := context.WithTimeout(ctx, cloudCall)
		defer cancel()
		if last = ask(one); errors.Is(last, errTryAgain) {
			return nil, last
		}
		return nil, nil
	}, backoff.WithMaxTries(cloudTries), backoff.WithBackOff(&backoff.ExponentialBackOff{
		InitialInterval: cloudWait, MaxInterval: cloudCall, Multiplier: 2, RandomizationFactor: 0.2,
	}))
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("%w, after: %w", ctx.Err(), last)
	}
	return last
}

// fetch sends a request and reads the answer; 429 and 5xx, and what never arrived, are worth another try.
func fetch(client interface {
	Do(*http.Request) (*http.Response, error)
}, req *http.Request) (code int, body []byte, err error) {
	// Requests are rare, so each has its own connection. A shared HTTP/2 connection that has stopped answering would
	// outlast every timeout, and with it the heartbeats of a lifecycle hook.
	req.Close = true
	res, err := client.Do(req)
	if err != nil {
		return 0, nil, fmt.Errorf("%w: %w", errTryAgain, err)
	}
	defer res.Body.Close() //nolint:errcheck // read only
	if body, err = io.ReadAll(io.LimitReader(res.Body, maxAnswer)); err != nil {
		return 0, nil, fmt.Errorf("%w: %w", errTryAgain, err)
	}
	return res.StatusCode, body, nil
}

// transient tells codes that another try may change.
func transient(code int) bool { return code == http.StatusTooManyRequests || code >= 500 }
