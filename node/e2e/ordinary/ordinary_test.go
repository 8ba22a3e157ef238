//go:build linux

package ordinary

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

func TestMain(m *testing.M) { os.Exit(rig.Main(m)) }

func TestOrdinary(t *testing.T) {
	rig.Wanted(t)
	binaries := [systems]string{build: os.Getenv("KAI_E2E_BIN"), release: os.Getenv("KAI_E2E_RELEASE")}
	if binaries[release] == "" {
		t.Skip("SKIPPED: it needs client libraries and the machine to itself; run make ordinary")
	}
	var all []*row
	for _, cond := range chosen(t, "CONDITIONS", conditions) {
		rows := rowsOf(cond, chosen(t, "HABITS", habits), chosen(t, "ROUTES", routes))
		t.Run(cond.name, func(t *testing.T) { playCondition(t, cond, binaries, rows) })
		all = append(all, rows...)
	}
	fmt.Printf("\nFailed of all requests, and lost of the writes that clients considered stored:\n\n%s\n", table(all))
	for _, name := range having(all, worse) {
		t.Errorf("%s: the build is clearly worse than the release", name)
	}
	for _, name := range having(all, unmeasured) {
		t.Errorf("%s: the clients did no work, or it could not be verified", name)
	}
}

// chosen returns the items that an environment variable names, or all if it is empty.
func chosen[T fmt.Stringer](t *testing.T, variable string, all []T) (items []T) {
	for name := range strings.FieldsSeq(strings.ReplaceAll(os.Getenv(variable), ",", " ")) {
		i := slices.IndexFunc(all, func(item T) bool { return item.String() == name })
		if i < 0 {
			t.Fatalf("%s names %q; choose from %v", variable, name, all)
		}
		items = append(items, all[i])
	}
	if items == nil {
		return all
	}
	return items
}

// rowsOf returns a condition's rows. The crowd's comes first.
func rowsOf(cond condition, habits []habit, routes []route) (rows []*row) {
	if cond.crowded {
		rows = append(rows, &row{condition: cond.name, habit: crowd, route: direct})
	}
	for _, h := range habits {
		if cond.only != nil && !slices.Contains(cond.only, h.name) || h.routes != nil && !cond.revisited {
			continue
		}
		for _, r := range routes {
			if slices.Contains(h.routes, r) || h.routes == nil && slices.Contains(usualRoutes, r) {
				rows = append(rows, &row{condition: cond.name, habit: h, route: r})
			}
		}
	}
	return rows
}

func playCondition(t *testing.T, cond condition, binaries [systems]string, rows []*row) {
	began := time.Now()
	fmt.Printf("%s: starting the clients for %d to %d rounds\n", cond, minRounds, maxRounds)
	var clients [systems][]*client
	for system := range systems {
		clients[system] = startClients(t, rows)
	}
	quota := firstQuota
	play := func(name string) bool {
		if !t.Run(name, func(t *testing.T) { playRound(t, cond, binaries, clients, quota) }) {
			discardRounds(rows) // the earlier rounds alone must not pass
			return false
		}
		progress := fmt.Sprintf("%s: %s ended after %.0f s", cond, name, time.Since(began).Seconds())
		if cond.crowded {
			last := len(rows[0].rounds[release]) - 1
			ours, theirs := rows[0].rounds[build][last], rows[0].rounds[release][last]
			progress += fmt.Sprintf("; with %.1f%% of a core, the build served %d of %d pages and the release %d of %d",
				quota.Seconds()*1000, ours.writes, ours.requests, theirs.writes, theirs.requests)
			quota = nextQuota(quota, theirs.writes)
		}
		fmt.Println(progress)
		return true
	}
	for round := 1; cond.crowded && round <= calibrationRounds; round++ {
		if !play(fmt.Sprint("calibration ", round)) {
			return
		}
		discardRounds(rows)
	}
	for round := 1; round <= maxRounds; round++ {
		if !play(fmt.Sprint("round ", round)) {
			return
		}
		if round >= minRounds && having(rows, suspect) == nil {
			return
		}
	}
}

func discardRounds(rows []*row) {
	for _, r := range rows {
		r.rounds = [systems][]tally{}
	}
}

// having returns the names of the rows with a verdict.
func having(rows []*row, v verdict) (names []string) {
	for _, r := range rows {
		if r.judge() == v {
			names = append(names, fmt.Sprintf("%s/%s/%s", r.condition, r.habit, r.route))
		}
	}
	return names
}
