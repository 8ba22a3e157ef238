package health

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"kai/node/console"
	"kai/node/internal/lifecycle"
)

// lifecycle returns the state of a node that has a Report. Release 0.2.0 reports only the facts behind it.
func (n *Node) lifecycle() console.Lifecycle {
	r := n.Report
	if r.Lifecycle.State != "" {
		return r.Lifecycle
	}
	f := lifecycle.Facts{
		Open: !r.Loading, Joined: !r.Loading && n.State != console.NodeJoining, Draining: n.Draining,
		Resumed: r.Loading, Progress: "is loading a snapshot", Seal: r.Seal, Suspended: r.Hibernating,
	}
	if slices.Contains(r.Reasons, lifecycle.ErrStopping.Error()) {
		f.Stop = "its release does not report the step"
	}
	return f.Describe()
}

// AssessStatus judges a cluster by the status and settings of a node that has no /api/health, such as one of release
// 2f1a035. Checks that need the nodes' reports are skipped.
func AssessStatus(st console.Status, settings []console.Setting) console.Health {
	f := Facts{Status: st}
	for _, s := range settings { // a value that does not parse stays 0
		switch s.Name {
		case "KAI_BOOTSTRAP_EXPECT":
			f.BootstrapExpect, _ = strconv.Atoi(s.Value)
		case "KAI_REPLACE_AFTER":
			f.ReplaceAfter, _ = time.ParseDuration(s.Value)
		case "KAI_BACKUP_INTERVAL":
			f.BackupInterval, _ = time.ParseDuration(s.Value)
		}
	}
	_, _ = fmt.Sscanf(st.Cluster.Quorum, "%d:%d:%d", &f.Quorum.N, &f.Quorum.R, &f.Quorum.W)
	partitions := tally{moving: st.Moving, underReplicated: st.UnderReplicated.Partitions}
	up := linked(st.NodeID, st.Links)
	for _, row := range st.Nodes {
		n := Node{Node: row, Silent: console.SilentUnsupported}
		if !up[row.ID] {
			n.Silent = absence(row)
		}
		f.Nodes = append(f.Nodes, n)
	}
	var obstacles []string
	for _, reason := range st.Reasons {
		if _, err := fmt.Sscanf(reason, "no quorum in reach for %d of", &partitions[noQuorum]); err != nil {
			obstacles = append(obstacles, reason)
		}
	}
	partitions[underReplicated] = max(0, partitions[underReplicated]-partitions[noQuorum])

	a := newAssessment(&f, partitions)
	own := func(check, id, severity, summary, fix string, details ...string) {
		a.add(finding{Finding: console.Finding{
			Check: check, ID: id, Severity: severity, Summary: summary, Fix: fix, Details: details,
			Nodes: []string{st.NodeID},
		}})
	}
	if a.open() && !st.Ready && partitions[noQuorum] == 0 {
		own("nodes", "not_ready", console.SeverityCritical, "This node is not ready: "+strings.Join(obstacles, "; "),
			"Run `kai doctor` on another node to see whether the rest of the cluster serves.")
	}
	if st.Store.Fault != "" {
		own("disks", "disk_fault", console.SeverityError, "This node has a disk problem",
			"Free space on the disk, or repair it and restart the node. Keep its data, which may be the only copy.",
			st.Store.Fault)
	}
	if st.Backup != nil && st.Backup.LastError != "" {
		own("backups", "backup_errors", console.SeverityWarning, "This node reports a backup error",
			"Remove the cause that the error names. The nodes retry by themselves.", st.Backup.LastError)
	}
	return a.conclude()
}
