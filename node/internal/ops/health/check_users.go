package health

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/dustin/go-humanize"

	"kai/node/console"
)

// maxUserBytes bounds the users in a report, which must fit into the answer to a query.
const maxUserBytes = 96 << 10

// boundUsers keeps as many users as fit into a report: first those near a limit, then the busiest.
func (r *Report) boundUsers() {
	rank := func(u console.UserUsage) int64 {
		if nearConnectionLimit(u) || nearStorageLimit(u) {
			return math.MaxInt64
		}
		return u.Connections
	}
	slices.SortStableFunc(r.Users, func(x, y console.UserUsage) int {
		return cmp.Or(cmp.Compare(rank(y), rank(x)), cmp.Compare(y.Requests, x.Requests))
	})
	size := 0
	for i, u := range r.Users {
		encoded, _ := json.Marshal(u) // it has no field that could fail
		if size += len(encoded); size > maxUserBytes {
			r.Users, r.OmittedUsers = r.Users[:i], len(r.Users)-i
			return
		}
	}
}

func near(used, limit int64) bool { return limit > 0 && used >= limit-limit/10 }

func nearConnectionLimit(u console.UserUsage) bool { return near(u.Connections, u.Limits.Connections) }

func nearStorageLimit(u console.UserUsage) bool {
	return u.StoredBytes != nil && near(*u.StoredBytes, u.Limits.StoredBytes)
}

// users adds up the nodes' accounts, and sorts them by name.
func (a *assessment) users() (all []console.UserUsage) {
	byName := map[string]*console.UserUsage{}
	for _, n := range a.reporting {
		for _, u := range n.Report.Users {
			sum := byName[u.Name]
			if sum == nil {
				sum = &console.UserUsage{Name: u.Name}
				byName[u.Name] = sum
			}
			sum.Connections += u.Connections
			sum.Requests += u.Requests
			sum.ReceivedBytes += u.ReceivedBytes
			sum.SentBytes += u.SentBytes
			sum.Limits, sum.StoredBytes = cmp.Or(sum.Limits, u.Limits), cmp.Or(sum.StoredBytes, u.StoredBytes)
			for _, r := range u.Refusals {
				sum.Refusals = addRefusals(sum.Refusals, r)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		all = append(all, *byName[name])
	}
	return all
}

func addRefusals(all []console.UserRefusals, r console.UserRefusals) []console.UserRefusals {
	i := slices.IndexFunc(all, func(other console.UserRefusals) bool { return other.Cause == r.Cause })
	if i < 0 {
		return append(all, r)
	}
	all[i].Count += r.Count
	if r.Latest.After(all[i].Latest) {
		all[i].Latest = r.Latest
	}
	return all
}

// refusedUsers names the users who have recently been refused for a cause.
func (a *assessment) refusedUsers(cause string) (details []string) {
	for _, n := range a.reporting {
		for _, u := range n.Report.Users {
			if slices.ContainsFunc(u.Refusals, func(r console.UserRefusals) bool {
				return r.Cause == cause && n.Report.Now.Sub(r.Latest) <= recentWindow
			}) {
				details = append(details, "user "+u.Name)
			}
		}
	}
	slices.Sort(details)
	return slices.Compact(details)
}

// busiestUser continues a text about the node's connections with the user who has the most.
func (r *Report) busiestUser() string {
	if len(r.Users) == 0 {
		return ""
	}
	u := slices.MaxFunc(r.Users, func(x, y console.UserUsage) int { return cmp.Compare(x.Connections, y.Connections) })
	return fmt.Sprintf("; user %s has %d", u.Name, u.Connections)
}

func checkUsers(a *assessment) outcome {
	all := a.users()
	if len(all) == 0 {
		return skipped("no node reports users")
	}
	var full, crowded []string
	for _, u := range all {
		if nearStorageLimit(u) {
			full = append(full, fmt.Sprintf("user %s: %s of %s",
				u.Name, humanize.IBytes(uint64(*u.StoredBytes)), humanize.IBytes(uint64(u.Limits.StoredBytes))))
		}
	}
	omitted := 0
	for _, n := range a.reporting {
		omitted = max(omitted, n.Report.OmittedUsers)
		for _, u := range n.Report.Users {
			if nearConnectionLimit(u) {
				crowded = append(crowded,
					fmt.Sprintf("user %s: %d of %d on %s", u.Name, u.Connections, u.Limits.Connections, n.label()))
			}
		}
	}
	if len(full) > 0 {
		a.note("user_storage", console.SeverityWarning, "A user's storage limit is reached or close",
			"Growth is refused at the limit. Delete keys (see `kai usage`), or raise it in KAI_AUTH_FILE.", full...)
	}
	if len(crowded) > 0 {
		a.note("user_connections", console.SeverityWarning, "A user's connection limit is reached or close",
			"Use smaller connection pools, or raise the limit in KAI_AUTH_FILE.", crowded...)
	}
	if omitted > 0 {
		return passed("none is close to a limit; up to %d of the least active are only in the metrics", omitted)
	}
	return passed("%s, none close to a limit", count(len(all), "user"))
}
