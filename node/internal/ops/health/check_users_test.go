package health

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/node/console"
	"kai/node/internal/cluster/query"
)

func TestUsersAreSummedAndNamed(t *testing.T) {
	f := flawless(3)
	limits := console.UserLimits{Connections: 95, StoredBytes: 1 << 20}
	for i, n := range f.Nodes[:2] { // the third runs an earlier release
		n.Report.Now = now
		n.Report.Recent.Refusals = []console.RefusalCount{{Cause: "user_storage", Fix: "delete keys", Count: 2}}
		n.Report.Users = []console.UserUsage{
			{Name: "shop", Connections: 92 * int64(i), Requests: 5, ReceivedBytes: 6, SentBytes: 7, Limits: limits,
				StoredBytes: new(int64(1 << 20)),
				Refusals:    []console.UserRefusals{{Cause: "user_storage", Count: 2, Latest: now}}},
			{Name: "cart", Refusals: []console.UserRefusals{
				{Cause: "user_storage", Count: 1, Latest: *ago(time.Hour)},
			}},
		}
	}
	f.Nodes[1].Report.Connections = 92
	h := Assess(*f)
	if len(h.Users) != 2 || h.Verdict != console.Healthy {
		t.Fatalf("%+v", h)
	}
	if u := h.Users[1]; u.Connections != 92 || u.Requests != 10 || u.ReceivedBytes != 12 || u.SentBytes != 14 ||
		*u.StoredBytes != 1<<20 || u.Limits != limits || len(u.Refusals) != 1 || u.Refusals[0].Count != 4 {
		t.Errorf("%+v", u)
	}
	for id, want := range map[string]string{
		"refusals": "user shop", "user_storage": "user shop: 1.0 MiB of 1.0 MiB",
		"user_connections": "user shop: 92 of 95 on n1", "connections": "n1: 92 of 100; user shop has 92",
	} {
		i := slices.IndexFunc(h.Findings, func(f console.Finding) bool { return f.ID == id })
		if i < 0 || !slices.Equal(h.Findings[i].Details, []string{want}) {
			t.Errorf("%s lacks %q: %+v", id, want, h.Findings)
		}
	}
}

func TestManyUsersFitIntoAReport(t *testing.T) {
	r := goodReport()
	for i := range 5000 {
		name := fmt.Sprint(strings.Repeat("<", 100), i)
		r.Users = append(r.Users, console.UserUsage{Name: name, Connections: int64(i)})
	}
	r.Users[1].Limits.Connections = 1
	r.boundUsers()
	encoded, err := json.Marshal(r)
	if err != nil || len(encoded) > query.MaxAnswer/2 || len(r.Users)+r.OmittedUsers != 5000 ||
		r.Users[0].Connections != 1 || r.Users[1].Connections != 4999 {
		t.Errorf("%d bytes with %d users, starting with %+v: %v", len(encoded), len(r.Users), r.Users[:2], err)
	}
}
