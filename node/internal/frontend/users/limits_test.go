package users

import (
	"fmt"
	"strings"
	"testing"

	"kai/node/console"
)

func TestLimitRules(t *testing.T) {
	const rules = "limit app connections 10\n\tlimit  app\trequests 500 \r\nlimit app storage 1.5 GiB\n"
	table := mustParse(t, rules+twoUsers+"limit:app\nlimit reporting storage 2MB")
	for name, want := range map[string]console.UserLimits{
		"app":       {Connections: 10, RequestsPerSecond: 500, StoredBytes: 3 << 29},
		"reporting": {StoredBytes: 2_000_000}, "limit": {},
	} {
		if u := table.byName[name]; u.Limits != want || u.Restricted() {
			t.Errorf("%s: %+v", name, u)
		}
	}
	for _, more := range []string{
		"limit app connections 1", "limit app storage 1", "limit app expiry 1 week", hashed(t, "app", "p"),
	} {
		if mustParse(t, twoUsers+more).Digest().Equal(mustParse(t, twoUsers).Digest()) {
			t.Errorf("%q does not change the digest", more)
		}
	}
	for _, bad := range []string{
		"app", "app 5", "app requests", "ap requests 5", "app request 5", "app requests 0", "app requests -1",
		"app requests 5/m", "app requests 1.5", "app requests 5.000", "app requests 5KB", "app requests 99999999999",
		"app storage 10Gbit", "app storage 1,5GB", "app storage 1.5", "app storage 1.2.3GB", "app storage 0GB",
		"app storage 99999999TiB", "app storage 1GB # note", "app connections 11",
		"app expiry", "app expiry 3600", "app expiry 0s", "app expiry -1h", "app expiry 10ms", "app expiry 1M",
		"app expiry 4000d",
	} {
		_, err := Parse([]byte("app:1\nlimit app connections 10\nlimit " + bad))
		if err == nil || !strings.HasPrefix(err.Error(), "line 3 ") {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

func TestLimitsAreReadAsVariablesAre(t *testing.T) {
	for rule, want := range map[string]int64{
		"storage 10G": 10 << 30, "storage 10Gi": 10 << 30, "storage 10gib": 10 << 30, "storage 10 gb": 10e9,
		`storage "512m"`: 512 << 20, "storage 5,000,000": 5e6, "storage 10\u00a0MiB": 10 << 20,
		"requests 5,000": 5000, "requests 5_000/s": 5000, "connections '1,000'": 1000,
		// Release 0.4.0 accepted these.
		"storage .5GB": 5e8, "storage 2.GB": 2e9, "storage 010MB": 10e6, "storage 010000000": 10e6,
		"storage 1.0001KiB": 1024, "connections 010": 10, "requests 2147483647": 1<<31 - 1,
	} {
		l := mustParse(t, twoUsers+"limit app "+rule).byName["app"].Limits
		if got := l.StoredBytes + l.RequestsPerSecond + l.Connections; got != want {
			t.Errorf("%q is %d, want %d", rule, got, want)
		}
	}
}

func TestPrefixesAreDisjoint(t *testing.T) {
	table := mustParse(t, twoUsers+"prefix app b:1\nprefix app a\nprefix app b:\nprefix app a\nprefix app b:2\n")
	got := fmt.Sprintf("%q %q", table.byName["app"].Prefixes(), table.byName["reporting"].Prefixes())
	if want := `["a" "b:"] [""]`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestUsageHasPrintableNames(t *testing.T) {
	var names []string
	for _, u := range mustParse(t, "\xff:1\n\"\\xff\":1\nmüller:1\n\x1b[0m:1\n").Usage() {
		names = append(names, u.Name)
	}
	if got, want := strings.Join(names, " "), `"\x1b[0m" "\"\\xff\"" müller "\xff"`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestRestoredStorageLimitAwaitsANewMeasurement(t *testing.T) {
	const limited = twoUsers + "limit app storage 1\n"
	table := mustParse(t, limited)
	table.byName["app"].Account.SetStored(1)
	for i, text := range []string{limited, twoUsers, limited} {
		next := mustParse(t, text)
		next.Inherit(table)
		table = next
		if full := table.byName["app"].Full(); full != (i == 0) {
			t.Errorf("after reload %d: full is %t", i+1, full)
		}
	}
}
