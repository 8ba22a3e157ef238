package users

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/console"
	"kai/node/internal/base/amount"
)

const limitForms = `write "limit USER connections 100", "limit USER requests 5000" (per second), ` +
	`"limit USER storage 10GiB" or "limit USER expiry 7d"`

// limitKinds matches the KIND of every rule that addLimit accepts.
const limitKinds = `connections|requests|storage|expiry`

// LongestExpiry bounds a maximum expiry.
const LongestExpiry = 3650 * 24 * time.Hour

var (
	quoted    = regexp.MustCompile(`^(?:"(.*)"|'(.*)')$`)
	perSecond = regexp.MustCompile(` ?/(s|sec|second)$`)
)

// addLimit parses the KIND AMOUNT of a rule. It returns a warning if the limit is probably too small.
func (u *User) addLimit(text string) (Warning, error) {
	kind, text := cutWord(text)
	text = quoted.ReplaceAllString(text, "$1$2")
	var limit *int64
	var n int64
	var err error
	switch kind {
	case "connections":
		limit = &u.Limits.Connections
		n, err = parseCount(text)
	case "requests":
		limit = &u.Limits.RequestsPerSecond
		n, err = parseCount(perSecond.ReplaceAllString(text, ""))
	case "storage":
		limit = &u.Limits.StoredBytes
		n, err = amount.ParseSize(text)
	case "expiry":
		limit = (*int64)(&u.MaxExpiry)
		n, err = parseExpiry(text)
	default:
		return Warning{}, errors.New("has no valid kind of limit; " + limitForms)
	}
	switch {
	case err != nil:
		return Warning{}, fmt.Errorf("has a limit that %w; %s", err, limitForms)
	case n <= 0:
		return Warning{}, errors.New("has a limit below 1; remove the rule for no limit, or the user for no access")
	case *limit != 0 && *limit != n:
		return Warning{}, errors.New("contradicts an earlier limit of the user; remove one of them")
	}
	if *limit = n; kind == "requests" {
		u.Rate = newRate(int(n))
	}
	return reviewLimit(kind, n), nil
}

func parseExpiry(text string) (int64, error) {
	d, err := amount.ParseDuration(text)
	switch {
	case err != nil: // its message may quote the text
		return 0, errors.New("is not a duration with a unit, such as 90m, 12h or 7d")
	case d > 0 && d < time.Second || d > LongestExpiry:
		return 0, errors.New("is not from 1s to 3650d")
	}
	return int64(d), nil
}

func parseCount(text string) (int64, error) {
	n, err := amount.ParseInt(text)
	return int64(n), err
}

// Account is what a user has consumed on this node. It lasts for as long as the name stays in the file.
type Account struct {
	Requests, ReceivedBytes, SentBytes atomic.Uint64

	Locks Locks

	connections connections
	stored      atomic.Pointer[int64] // nil until it has been measured

	mu       sync.Mutex
	refusals map[string]refusals // by cause
}

type refusals struct {
	count  uint64
	latest time.Time
}

// Refused counts a refusal.
func (a *Account) Refused(cause string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.refusals[cause] = refusals{a.refusals[cause].count + 1, time.Now()}
}

// SetStored records the bytes that the cluster holds under the user's prefixes.
func (a *Account) SetStored(bytes int64) { a.stored.Store(&bytes) }

// Full reports whether u has reached its storage limit.
func (u *User) Full() bool {
	stored := u.Account.stored.Load()
	return u.Limits.StoredBytes > 0 && stored != nil && *stored >= u.Limits.StoredBytes
}

// Usage returns the account of every user, sorted by name.
func (t *Table) Usage() (all []console.UserUsage) {
	for _, u := range t.All() {
		a := u.Account
		usage := console.UserUsage{
			Name: printable(u.Name), Limits: u.Limits, Connections: a.connections.count(), Requests: a.Requests.Load(),
			ReceivedBytes: a.ReceivedBytes.Load(), SentBytes: a.SentBytes.Load(),
		}
		if u.Limits.StoredBytes > 0 {
			usage.StoredBytes = a.stored.Load()
		}
		a.mu.Lock()
		for _, cause := range slices.Sorted(maps.Keys(a.refusals)) {
			r := a.refusals[cause]
			usage.Refusals = append(usage.Refusals,
				console.UserRefusals{Cause: cause, Count: r.count, Latest: r.latest})
		}
		a.mu.Unlock()
		all = append(all, usage)
	}
	return all
}

// printable quotes a name that is not plain text, which a metric's label must be. Different names stay different.
func printable(name string) string {
	if quoted := strconv.Quote(name); quoted[1:len(quoted)-1] != name {
		return quoted
	}
	return name
}

// Inherit continues the accounts, rates and verified passwords of the table that t replaces, which may be nil. Call it
// before t is used.
func (t *Table) Inherit(old *Table) {
	if old == nil {
		return
	}
	t.cores = old.cores // logins may still be waiting in the old table
	for name, u := range t.byName {
		before := old.byName[name]
		if before == nil {
			continue
		}
		u.Account = before.Account
		if before.Limits.StoredBytes == 0 { // a measurement from the time of an earlier limit is out of date
			u.Account.stored.Store(nil)
		}
		if u.Limits.RequestsPerSecond == before.Limits.RequestsPerSecond {
			u.Rate = before.Rate
		}
		for i, h := range u.hashes {
			if at := slices.IndexFunc(before.hashes, func(b *hash) bool { return b.text == h.text }); at >= 0 {
				u.hashes[i] = before.hashes[at]
			}
		}
	}
}
