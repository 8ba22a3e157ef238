package health

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/lifecycle"
)

var now = time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)

func ago(d time.Duration) *time.Time { return new(now.Add(-d)) }

func nodeID(i int) ring.NodeID { return ring.NodeID(fmt.Sprintf("n%d", i)) }

func goodReport() *Report {
	return &Report{
		NodeReport: console.NodeReport{
			Ready: true, DiskSizeBytes: 100 << 30, DiskFreeBytes: 50 << 30, MemoryLimitBytes: 1 << 30,
			MaxConnections: 100,
		},
		Voting: true, Seal: console.SealOpen, WantedConnections: 100, Bucket: &BucketAccess{},
		Settings: map[string]string{"KAI_EXPIRATION": "false", "KAI_BACKUP_URL": "s3://a"},
	}
}

// consecutive places partition p on the nodes p, p+1 and p+2.
func consecutive(nodes, partitions int) []ring.Configuration {
	all := make([]ring.Configuration, partitions)
	for p := range all {
		all[p].Epoch = 1
		for i := range min(nodes, 3) {
			all[p].Members = append(all[p].Members, nodeID((p+i)%nodes))
		}
	}
	return all
}

// flawless returns a cluster without findings. It has 12 partitions, and node n0 answers.
func flawless(nodes int) *Facts {
	f := &Facts{
		Policy: Policy{BootstrapExpect: nodes, ReplaceAfter: 2 * time.Minute, BackupInterval: time.Hour},
		Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Placement: consecutive(nodes, 12),
		Status: console.Status{
			NodeID: "n0", Now: now, Started: *ago(time.Minute), Ready: true,
			Cluster: console.Cluster{ID: "id", Name: "kai", Quorum: "3:2:2", Partitions: 12},
			Backup:  &console.Backup{Newest: ago(time.Minute), Drill: &console.Drill{At: *ago(time.Hour), OK: true}},
		},
	}
	for i := range nodes {
		f.Nodes = append(f.Nodes, Node{Report: goodReport(), Node: console.Node{
			ID: string(nodeID(i)), Slot: i, Zone: fmt.Sprint("zone", i%3), State: console.NodeAlive, Alive: true,
			Version: "v2", Partitions: 1, PeerAddr: fmt.Sprintf("10.0.0.%d:11212", i),
		}})
	}
	return f
}

func silence(f *Facts, why, state string, nodes ...int) {
	for _, i := range nodes {
		n := &f.Nodes[i]
		n.Report, n.Silent, n.State, n.Alive = nil, why, state, why != console.SilentDown
	}
}

func sealed(seal console.SealState) func(*Report) {
	return func(r *Report) { r.Seal, r.Lifecycle.State = seal, string(lifecycle.Sealed) }
}

func lostInGossip(f *Facts, nodes ...int) {
	for _, i := range nodes {
		f.Nodes[i].State, f.Nodes[i].Alive = console.NodeDead, false
	}
}

func each(f *Facts, change func(*Report)) {
	for _, n := range f.Nodes {
		change(n.Report)
	}
}

func unopened(f *Facts) { f.Placement, f.Status.Cluster.ID, f.Status.Backup = nil, "", nil }

func loading(r *Report) { r.Loading, r.Voting, r.Ready = true, false, false }

// summarize lists the findings as "id:severity".
func summarize(h console.Health) string {
	var all []string
	for _, f := range h.Findings {
		all = append(all, f.ID+":"+f.Severity)
	}
	return strings.Join(all, " ")
}

func TestVerdict(t *testing.T) {
	const healthy, degraded, unavailable = console.Healthy, console.Degraded, console.Unavailable
	for _, c := range []struct {
		name                               string
		nodes                              int
		change                             func(*Facts)
		verdict, cause, nextStep, findings string
	}{
		{"flawless", 3, func(*Facts) {}, healthy, "Every partition has 3 replicas", "", ""},
		{"node down", 3, func(f *Facts) { silence(f, console.SilentDown, console.NodeDead, 2) },
			degraded, "All 12 partitions are under-replicated because 1 node is down", "Restart the failed nodes",
			"under_replicated:error node_down:error"},
		{"two nodes for three replicas", 2, func(*Facts) {},
			degraded, "All 12 partitions are under-replicated", "Run at least 3 nodes", "under_replicated:error"},
		{"deliberate single node", 1, func(*Facts) {},
			healthy, "A single node serves all keys, without redundancy", "Review 1 warning", "single_node:warning"},
		{"single node left by a recovery", 1, func(f *Facts) { f.Status.Recoveries.Partitions = 12 },
			degraded, "under-replicated", "Run at least 3 nodes", "under_replicated:error"},
		{"quorum lost before gossip notices", 3,
			func(f *Facts) { silence(f, console.SilentUnreachable, console.NodeAlive, 1, 2) },
			unavailable, "All 12 partitions have no quorum because 2 nodes are unreachable", "Restart stopped nodes",
			"no_quorum:critical node_unreachable:error"},
		{"quorum lost for some partitions", 6, func(f *Facts) {
			silence(f, console.SilentDown, console.NodeDead, 1,
				2)
		},
			unavailable, "4 of 12 partitions have no quorum because 2 nodes are down", "Restart",
			"no_quorum:critical under_replicated:error node_down:error"},
		{"two causes", 3, func(f *Facts) {
			silence(f, console.SilentDown, console.NodeDead, 1)
			silence(f, console.SilentUnreachable, console.NodeAlive, 2)
		}, unavailable, "because 1 node is down and 1 node is unreachable", "Restart",
			"no_quorum:critical node_down:error node_unreachable:error"},
		{"quorum lost for good", 3,
			func(f *Facts) { silence(f, console.SilentDown, console.NodeDead, 1, 2); f.Status.Lost = 12 },
			unavailable, "longer than KAI_REPLACE_AFTER because 2 nodes are down", "Restart the missing nodes",
			"quorum_lost:critical node_down:error"},
		{"gossip lost a node whose link works", 3, func(f *Facts) { lostInGossip(f, 2) },
			healthy, "Every partition", "Review 1 warning", "gossip_down:warning"},
		{"gossip lost a quorum whose links work", 3, func(f *Facts) { lostInGossip(f, 1, 2); f.Status.Lost = 12 },
			healthy, "Every partition", "Review 1 warning", "gossip_down:warning"},
		{"write quorum lost for good", 3, func(f *Facts) {
			silence(f, console.SilentDown, console.NodeDead, 2)
			f.Quorum, f.Status.Lost = ring.Quorum{N: 3, R: 1, W: 3}, 12
		}, unavailable, "longer than KAI_REPLACE_AFTER", "kai recover",
			"quorum_lost:critical node_down:error"},
		{"a read needs the larger of R and W", 3, func(f *Facts) {
			silence(f, console.SilentDown, console.NodeDead, 2)
			f.Quorum = ring.Quorum{N: 3, R: 1, W: 3}
		}, unavailable, "All 12 partitions have no quorum", "Restart", "no_quorum:critical node_down:error"},
		{"a move needs a quorum of its new members", 6, func(f *Facts) {
			f.Placement = []ring.Configuration{{Members: []ring.NodeID{"n0", "n1", "n2"},
				Next: []ring.NodeID{"n0", "n4", "n5"}}}
			silence(f, console.SilentDown, console.NodeDead, 4, 5)
		}, unavailable, "1 of 12 partitions has no quorum", "Restart", "no_quorum:critical node_down:error"},
		{"not bootstrapped", 2, func(f *Facts) {
			unopened(f)
			silence(f, console.SilentUnreachable, console.NodeJoining, 1)
		}, unavailable, "not bootstrapped", "KAI_BOOTSTRAP_EXPECT", "not_bootstrapped:critical"},
		{"all nodes load a snapshot", 3, func(f *Facts) { unopened(f); each(f, loading) },
			unavailable, "3 nodes are loading a snapshot", "Wait", "loading:critical"},
		{"only this node still loads", 3, func(f *Facts) { unopened(f); loading(f.Nodes[0].Report) },
			degraded, "1 node is loading a snapshot", "Wait", "loading:error"},
		{"all nodes wait for their bucket", 3, func(f *Facts) {
			unopened(f)
			each(f, loading)
			each(f, func(r *Report) { r.Reasons = []string{"founded; this node " + lifecycle.Unconfirmed} })
		}, unavailable, "3 nodes wait for their bucket", "kai recover --confirm", "loading:critical"},
		{"this node has a mistyped bucket", 3, func(f *Facts) {
			unopened(f)
			loading(f.Nodes[0].Report)
			f.Nodes[0].Report.Refused = true
		}, degraded, "1 node cannot join", "KAI_BACKUP_URL", "cannot_join:error"},
		{"another node still loads", 3, func(f *Facts) { loading(f.Nodes[1].Report) },
			degraded, "under-replicated because 1 node is loading", "Wait", "under_replicated:error loading:info"},
		{"quiet", 3, func(f *Facts) { each(f, sealed(console.SealQuiet)) },
			unavailable, "The cluster is sealed", "--undo", "sealed:critical"},
		{"one node quiet", 3, func(f *Facts) { sealed(console.SealQuiet)(f.Nodes[1].Report) },
			degraded, "1 node refuses writes (sealed)", "--undo", "sealed:error"},
		{"sealed", 3, func(f *Facts) { each(f, sealed(console.SealSet)) },
			unavailable, "The cluster is sealed", "--undo", "sealed:critical no_write_quorum:critical"},
		{"ended", 3, func(f *Facts) { each(f, sealed(console.SealEnded)) },
			unavailable, "The cluster has ended", "next generation", "ended:critical no_write_quorum:critical"},
		{"hibernating", 3, func(f *Facts) {
			f.Nodes[0].Report.Hibernating = true
			f.Nodes[0].Report.Lifecycle.State = string(lifecycle.Hibernating)
			silence(f, console.SilentDown, console.NodeLeft, 1, 2)
		}, unavailable, "The cluster is hibernating", "resumes",
			"hibernating:critical no_quorum:critical node_stopped:warning"},
		{"one full disk", 3, func(f *Facts) { f.Nodes[1].Report.DiskFull = true },
			degraded, "because 1 node has a full disk", "Enlarge", "under_replicated:error disk_full:error"},
		{"two full disks", 3, func(f *Facts) { f.Nodes[1].Report.DiskFull, f.Nodes[2].Report.DiskFull = true, true },
			unavailable, "All 12 partitions refuse writes because 2 nodes have full disks", "Enlarge",
			"no_write_quorum:critical disk_full:error"},
		{"failed disk", 3, func(f *Facts) { f.Nodes[1].Report.DiskFailure, f.Nodes[1].Report.Voting = "EIO", false },
			degraded, "because 1 node has a failed disk", "Repair", "under_replicated:error disk_failed:error"},
		{"hung disk", 3, func(f *Facts) { f.Nodes[1].Report.DiskHangs = true },
			degraded, "does not respond", "volume", "under_replicated:error disk_hangs:error"},
		{"no vote after a power failure", 3, func(f *Facts) { f.Nodes[1].Report.Voting = false },
			degraded, "1 node does not vote", "disaster-recovery", "under_replicated:error not_voting:error"},
		{"rebalancing", 4, func(f *Facts) { f.Placement[0].Next, f.Status.Moving = []ring.NodeID{"n0", "n1", "n3"}, 1 },
			healthy, "rebalancing is in progress", "", "rebalancing:info"},
		{"left after a drain", 4, func(f *Facts) {
			f.Placement, f.Nodes[3].Partitions = consecutive(3, 12), 0
			silence(f, console.SilentDown, console.NodeLeft, 3)
		}, healthy, "Every partition", "", ""},
		{"stopped for a restart", 3, func(f *Facts) { silence(f, console.SilentDown, console.NodeLeft, 2) },
			degraded, "because 1 node was shut down", "Start the stopped",
			"under_replicated:error node_stopped:warning"},
		{"crashed and replaced", 4, func(f *Facts) {
			f.Placement, f.Nodes[3].Partitions = consecutive(3, 12), 0
			silence(f, console.SilentDown, console.NodeDead, 3)
		}, healthy, "Every partition", "", "node_replaced:info"},
		{"mixed releases", 3, func(f *Facts) {
			f.Nodes[1].Version, f.Nodes[2].Version = "v1", "v1"
		}, healthy, "Every partition", "1 warning", "mixed_versions:warning"},
		{"slow to report", 3, func(f *Facts) { silence(f, console.SilentTimeout, console.NodeAlive, 1) },
			healthy, "1 node could not be fully checked", "1 warning", "node_silent:warning"},
		{"another node is cut off", 3,
			func(f *Facts) { f.Nodes[1].Report.NoQuorum, f.Nodes[1].Report.DownLinks = 12, []string{"n0", "n2"} },
			degraded, "1 node reaches no quorum", "network", "node_cut_off:error link_down:warning"},
		{"clients fail", 3, func(f *Facts) { f.Nodes[1].Report.Recent = Recent{LatestRequests: 100, LatestErrors: 50} },
			degraded, "50 of the latest 100 requests failed", "kai trace failed", "requests_failing:error"},
		{"clients fail under overload", 3, func(f *Facts) {
			f.Nodes[1].Report.Recent = Recent{LatestRequests: 100, LatestErrors: 50, SheddingSeconds: 5}
		}, degraded, "50 of the latest 100 requests failed", "more CPU", "requests_failing:error overloaded:warning"},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := flawless(c.nodes)
			c.change(f)
			h := Assess(*f)
			if h.Verdict != c.verdict || !strings.Contains(h.Cause, c.cause) || summarize(h) != c.findings ||
				!strings.Contains(h.NextStep, c.nextStep) || c.nextStep == "" && h.NextStep != "" {
				t.Errorf("got %s: %q, then %q\nfindings: %s", h.Verdict, h.Cause, h.NextStep, summarize(h))
			}
			checkConsistent(t, h)
		})
	}
}

// To a node that was restarted with a wrong secret, all others are down. Recovering there would split the cluster.
func TestNodeThatIsCutOffSaysWhy(t *testing.T) {
	const why = "a node with the same KAI_CLUSTER has a different KAI_GOSSIP_KEY"
	for _, lost := range []int{0, 12} {
		f := flawless(3)
		silence(f, console.SilentDown, console.NodeDead, 1, 2)
		f.Status.Lost, f.Status.Reasons = lost, []string{"no quorum in reach for 12 of 12 partitions", why}
		got := Assess(*f).Findings[0]
		if !slices.Equal(got.Details, []string{why}) || !strings.Contains(got.Fix, "on another node") {
			t.Errorf("%s has the details %q and the fix %q", got.ID, got.Details, got.Fix)
		}
	}
}

// checkConsistent requires a fix for every problem, and a failed check for exactly the checks with a problem.
func checkConsistent(t *testing.T, h console.Health) {
	t.Helper()
	failed := map[string]bool{}
	for _, f := range h.Findings {
		if f.Severity != console.SeverityInfo {
			if failed[f.Check] = true; f.Fix == "" {
				t.Errorf("%s has no fix", f.ID)
			}
		}
	}
	for _, c := range h.Checks {
		if failed[c.Name] != (c.Result == console.CheckFailed) || c.Result == "" {
			t.Errorf("check %s is %q", c.Name, c.Result)
		}
	}
}

func TestFindings(t *testing.T) {
	port := func(p console.PortSecurity) func(*Facts, *Report) {
		return func(_ *Facts, r *Report) {
			p.Name, p.Fix = "admin", "set a token"
			r.Security.Ports = []console.PortSecurity{p}
		}
	}
	file := func(file console.ReloadedFile) func(*Facts, *Report) {
		return func(_ *Facts, r *Report) { r.Security.Files = []console.ReloadedFile{file} }
	}
	skew := func(d, uncertainty time.Duration) func(*Facts, *Report) {
		return func(f *Facts, _ *Report) { f.Nodes[1].Skew, f.Nodes[1].Uncertainty = d, uncertainty }
	}
	for i, c := range []struct {
		change                func(f *Facts, n1 *Report)
		finding, nodes, shows string
	}{
		{skew(3*time.Second, time.Millisecond), "clock_skew:warning", "n1", "n1: 3s ahead (±1ms)"},
		{skew(-time.Minute, time.Millisecond), "clock_skew:error", "n1", "1m behind"},
		{skew(1400*time.Millisecond, 700*time.Millisecond), "", "", ""},
		{func(f *Facts, _ *Report) { f.Nodes[1].Zone = "" }, "zone_missing:warning", "n1", "KAI_ZONE"},
		{func(f *Facts, _ *Report) { f.Status.SingleZoneQuorum = 4 }, "single_zone_quorum:warning", "", "4 partitions"},
		{func(_ *Facts, r *Report) { r.DiskFreeBytes = 10 << 30 }, "disk_low:warning", "n1", "10 GiB of 100 GiB free"},
		{func(f *Facts, _ *Report) { f.Nodes[1].Version = "v3" }, "mixed_versions:warning", "n1", "2 nodes: v2"},
		{func(_ *Facts, r *Report) { r.Settings["KAI_EXPIRATION"] = "true" }, "settings_differ:warning", "n1",
			"n1: true"},
		{func(_ *Facts, r *Report) { delete(r.Settings, "KAI_EXPIRATION") }, "", "", ""},
		{func(_ *Facts, r *Report) { r.Settings["KAI_BACKUP_URL"] = "s3://b" }, "settings_differ:error", "n1",
			"s3://b"},
		{func(_ *Facts, r *Report) { r.BackupKeyID = "abcd" }, "settings_differ:error", "n1", "KAI_BACKUP_KEY differs"},
		{func(_ *Facts, r *Report) { r.Bucket.Error = "denied" }, "bucket_access:error", "n1", "n1: denied"},
		{func(_ *Facts, r *Report) { r.Bucket.OtherClusters = "test" }, "bucket_shared:warning", "n1", "n1: test"},
		{func(_ *Facts, r *Report) { r.BackupError = "slow" }, "backup_errors:warning", "n1", "n1: slow"},
		{func(f *Facts, _ *Report) { f.Status.Backup = nil }, "no_backups:warning", "", "KAI_BACKUP_URL"},
		{func(f *Facts, _ *Report) { f.Status.Backup.Newest = nil }, "no_snapshot:warning", "", "Wait for the first"},
		{func(f *Facts, r *Report) { f.Status.Backup.Newest, r.UptimeSeconds = nil, 86400 }, "no_snapshot:error", "",
			"create"},
		{func(f *Facts, _ *Report) { f.Status.Backup.Newest = ago(4 * time.Hour) }, "backup_stale:error", "", "4h old"},
		{func(f *Facts, _ *Report) { f.Status.Backup.Newest, f.BackupInterval = ago(4*time.Hour), 0 }, "", "", ""},
		{func(f *Facts, _ *Report) { f.Status.Backup.RecoveryPoint = ago(2 * time.Minute) },
			"recovery_point_stale:error", "", "2m behind"},
		{func(f *Facts, _ *Report) { f.Status.Backup.Drill = nil }, "no_drill:info", "", "kai backup drill"},
		{func(f *Facts, _ *Report) { f.Status.Backup.Drill.OK = false }, "drill_failed:error", "", "1h ago"},
		{func(f *Facts, _ *Report) { f.Status.Backup.Drill.At = *ago(240 * time.Hour) }, "drill_stale:warning", "",
			"10 days"},
		{func(_ *Facts, r *Report) {
			r.Recent.Refusals = []console.RefusalCount{{Cause: "too_large", Count: 7, Fix: "store less"}}
		}, "refusals:warning", "n1", "Store less."},
		{func(f *Facts, _ *Report) { f.Status.Refusals = []console.RefusalCount{{Cause: "old", Count: 7}} }, "", "",
			""},
		{func(_ *Facts, r *Report) { r.Recent = Recent{Requests: 1000, Errors: 2} }, "requests_failed:warning", "n1",
			"2 of 1000"},
		{func(_ *Facts, r *Report) { r.Recent.SheddingSeconds = 12 }, "overloaded:warning", "n1", "for 12 s"},
		{port(console.PortSecurity{Exposed: true}), "port_unprotected:warning", "n1",
			"admin port without authentication"},
		{port(console.PortSecurity{Exposed: true, Protected: true}), "port_unencrypted:info", "n1", "Set a token."},
		{port(console.PortSecurity{}), "", "", ""},
		{file(console.ReloadedFile{Expires: ago(time.Hour)}), "certificate_expired:error", "n1", "expired 1h ago"},
		{file(console.ReloadedFile{Expires: ago(-72 * time.Hour)}), "certificate_expiring:warning", "n1", "in 3 days"},
		{file(console.ReloadedFile{Expires: ago(-720 * time.Hour)}), "", "", ""},
		{file(console.ReloadedFile{Setting: "KAI_AUTH_FILE", Error: "line 2"}), "file_broken:warning", "n1", "line 2"},
		{func(_ *Facts, r *Report) { r.WantedConnections = 4096 }, "open_files:warning", "n1", "100 of 4096"},
		{func(_ *Facts, r *Report) { r.Connections = 95 }, "connections:warning", "n1", "95 of 100"},
		{func(_ *Facts, r *Report) { r.MemoryBytes = 2 << 30 }, "memory:warning", "n1", "2.0 GiB of 1.0 GiB"},
		{func(_ *Facts, r *Report) {
			r.Tracing = console.TraceExport{Destination: "http://c", Problem: "9 spans lost", Fix: "sample less"}
		}, "spans_dropped:warning", "n1", "9 spans lost"},
	} {
		t.Run(fmt.Sprint(i, c.finding), func(t *testing.T) {
			f := flawless(3)
			c.change(f, f.Nodes[1].Report)
			h := Assess(*f)
			if summarize(h) != c.finding {
				t.Fatalf("got %q", summarize(h))
			}
			checkConsistent(t, h)
			for _, got := range h.Findings {
				if strings.Join(got.Nodes, " ") != c.nodes || !strings.Contains(fmt.Sprint(got), c.shows) {
					t.Errorf("got %+v, want nodes %q and %q", got, c.nodes, c.shows)
				}
			}
		})
	}
}

func TestOneProblemOnManyNodesIsOneFinding(t *testing.T) {
	f := flawless(256)
	for i, n := range f.Nodes {
		n.Report.Bucket.Error = fmt.Sprint("denied, request ", i, strings.Repeat("x", 10000))
	}
	h := Assess(*f)
	text, _ := json.Marshal(h)
	if len(h.Findings) != 1 || len(h.Findings[0].Nodes) != 256 || len(h.Findings[0].Details) != maxDetails ||
		len(text) > 8<<10 {
		t.Errorf("%d findings in %d bytes", len(h.Findings), len(text))
	}
}

func TestTextFromOtherNodesStaysText(t *testing.T) {
	const hostile = "a\x1b[2J\r\n\u009b\u202e\xffz"
	f := flawless(3)
	f.Nodes[1].ID, f.Nodes[2].Version, f.Nodes[1].Report.Bucket.Error = hostile, hostile, hostile
	f.Nodes[2].Report.Recent.Refusals = []console.RefusalCount{{Cause: hostile, Fix: hostile, Count: 1}}
	if text := fmt.Sprint(Assess(*f)); strings.ContainsAny(text, "\x1b\r\n\u009b\u202e") ||
		!strings.Contains(text, "a [2J") {
		t.Errorf("got %q", text)
	}
}

func TestSharedSettingsRevealOnlyWhetherASecretIsSet(t *testing.T) {
	got := SharedSettings([]console.Setting{
		{Name: "KAI_ADMIN_TOKEN", Value: "one,two"}, {Name: "KAI_GOSSIP_KEY"}, {Name: "KAI_BACKUP_KEY", Value: "key"},
		{Name: "KAI_EXPIRATION", Value: "true"}, {Name: "KAI_ZONE", Value: "a"},
	})
	if want := "map[KAI_ADMIN_TOKEN:set KAI_EXPIRATION:true KAI_GOSSIP_KEY:not set]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}

func TestOwnership(t *testing.T) {
	f := flawless(6)
	f.Placement = consecutive(6, 6)
	f.Placement[3].Next = []ring.NodeID{"n3", "n4", "n0"}
	f.Placement[4].Members = []ring.NodeID{"n4", "n5"}
	silence(f, console.SilentDown, console.NodeDead, 1, 2)
	o := ownership(f)
	owners := make([]uint16, len(o.Owners)/2)
	if _, err := binary.Decode(o.Owners, binary.LittleEndian, owners); err != nil {
		t.Fatal(err)
	}
	if o.States != "xxumuu" || !slices.Equal(owners[9:], []uint16{3, 4, 5, 4, 5, 65535, 5, 0, 1}) ||
		fmt.Sprint(o.Moves) != "[{3 [3 4 0]}]" || o.Nodes[5] != "n5" {
		t.Errorf("got %+v", o)
	}

	f = flawless(256)
	f.Placement = consecutive(256, 65536)
	if text, _ := json.Marshal(ownership(f)); len(text) > 600<<10 {
		t.Errorf("65536 partitions take %d bytes", len(text))
	}
}

// A node skips a setting that another does not report, so a changed mark would silently end a comparison with 0.5.0.
func TestReleasedSettingsAreStillCompared(t *testing.T) {
	for released, compared := range map[string][]string{
		`BACKUP_URL BACKUP_INTERVAL BACKUP_CONTINUOUS AUTO_RECOVER BACKUP_KEEP BACKUP_KEEP_HOURLY BACKUP_KEEP_DAILY
		BACKUP_KEEP_WEEKLY BACKUP_ALLOW_UNAUTHENTICATED BACKUP_REQUIRE_SIGNED HIBERNATE DURABILITY EXPIRATION FLUSH_ALL
		MAX_VALUE_BYTES PIPELINE_ORDER REQUEST_TIMEOUT REPLACE_AFTER PURGE_AFTER READS CLUSTER_TLS_MODE TLS_MODE
		TLS_CLIENT_CERT_MODE AUTH_MODE`: sharedValues,
		`GOSSIP_KEY CLUSTER_SECRET ADMIN_TOKEN ADMIN_READ_TOKEN ADMIN_TLS_CERT_FILE AUTH_FILE TLS_CERT_FILE
		TLS_CLIENT_CA_FILE`: sharedSwitches,
		`AUTH_FILE ADMIN_TOKEN ADMIN_READ_TOKEN`: comparedCredentials,
	} {
		for name := range strings.FieldsSeq(released) {
			if !slices.Contains(compared, "KAI_"+name) {
				t.Errorf("KAI_%s is not among %v", name, compared)
			}
		}
	}
}
