package health

import (
	"fmt"
	"strings"

	"kai/node/console"
	"kai/node/internal/storage/damage"
)

// Damage describes the partitions of which a node's disk has lost or corrupted records.
type Damage struct {
	Count int `json:"count"`
	// Partitions lists the first few.
	Partitions []int `json:"partitions"`
	// Failing has those in which the node's replica fails requests: all of them once it has lost records, and those for
	// some keys while it cannot repair corrupt ones.
	Failing damage.Set `json:"failing,omitempty"`
	// Obstacle says why one of them is not being repaired, if any. NoReplica: only an operator can end that.
	Obstacle  string `json:"obstacle,omitempty"`
	NoReplica bool   `json:"no_replica,omitempty"`
	// RestoreCommand restores that partition. It is empty without a snapshot.
	RestoreCommand string `json:"restore_command,omitempty"`
	// Continuous: kai recover restores the partitions by itself.
	Continuous bool `json:"continuous,omitempty"`
}

// keepTheOnlyCopy ends the advice for a node that cannot go on with its disk.
const keepTheOnlyCopy = "replace the node but keep its data directory. " + damage.Rescue

// flagDamage adds a finding for the nodes with damaged partitions.
func (a *assessment) flagDamage() {
	detail := func(n *Node) string {
		d := n.Report.Damage
		text := choose(d.Count, "partition ", "partitions ") +
			strings.ReplaceAll(strings.Trim(fmt.Sprint(d.Partitions), "[]"), " ", ", ")
		if more := d.Count - len(d.Partitions); more > 0 {
			text += fmt.Sprintf(" and %d more", more)
		}
		if d.Obstacle != "" {
			text += "; " + d.Obstacle
		}
		return text
	}
	stuck := a.reportsWhere(func(r *Report) bool { return r.Damage != nil && r.Damage.NoReplica })
	if len(stuck) > 0 {
		a.flag(stuck, problem{
			id: "records_lost", severity: console.SeverityCritical, cause: true, detail: detail,
			one:  "has lost records that no other replica can supply",
			many: "have lost records that no other replica can supply",
			fix:  restoreAdvice(stuck[0].Report.Damage, a.Status.Cluster.Name),
		})
	}
	a.flag(a.reportsWhere(func(r *Report) bool { return r.Damage != nil && !r.Damage.NoReplica }), problem{
		id: "partitions_damaged", severity: console.SeverityError, cause: true, detail: detail,
		one: "has damaged partitions", many: "have damaged partitions",
		fix: "They are repaired from their other replicas as soon as all of those are reachable. If one is gone for " +
			"good, run `kai recover`. Check the damaged node's disk, and replace the node if this recurs.",
	})
}

func restoreAdvice(d *Damage, cluster string) string {
	advice := "Requests for the affected keys fail, and so do snapshots. Check the disk. Then run `kai recover " +
		"--confirm " + cluster + "`, which accepts the loss and serves what is left. "
	switch {
	case d.RestoreCommand == "":
		return advice + "There is no snapshot for `kai backup restore`; if you have an export, run " +
			"`kai import --missing FILE`, which keeps later writes but brings back keys that were deleted since."
	case d.Continuous:
		return advice + "It also restores those partitions from the bucket, like `" + d.RestoreCommand + "`."
	}
	return advice + "Right after that, run `" + d.RestoreCommand + "`, and likewise for each other partition."
}
