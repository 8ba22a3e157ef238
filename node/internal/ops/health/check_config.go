package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"kai/node/console"
	"kai/node/internal/host/config"
)

const (
	isSet     = "set"
	notSet    = "not set"
	backupKey = "KAI_BACKUP_KEY"
	// expiryNotice is how long before a certificate expires the warning appears.
	expiryNotice = 14 * 24 * time.Hour
)

// The settings that nodes put in Report.Settings, by what is compared. The backup key has Report.BackupKeyID instead.
var (
	// sharedValues should have the same value on all nodes.
	sharedValues = config.Marked(config.AgreeValue)
	// sharedSwitches should be set on all nodes or on none. The node replaces "set" with the public IDs of its
	// cluster secrets. compareCredentials covers the contents of the users and tokens.
	sharedSwitches = slices.DeleteFunc(config.Marked(config.AgreeID, config.AgreeContents, config.AgreePresence),
		func(name string) bool { return name == backupKey })
)

// setting returns what is compared of a setting, or "" if the node does not report it.
func (r *Report) setting(name string) string {
	switch {
	case name != backupKey:
		return r.Settings[name]
	case r.Loading || r.Bucket == nil:
		return ""
	}
	return cmp.Or(r.BackupKeyID, notSet)
}

// SharedSettings returns the part of a node's settings that is compared with other nodes'.
func SharedSettings(all []console.Setting) map[string]string {
	shared := map[string]string{}
	for _, s := range all {
		switch isValue := slices.Contains(sharedValues, s.Name); {
		case !isValue && !slices.Contains(sharedSwitches, s.Name):
		case s.Value == "":
			shared[s.Name] = notSet
		case isValue:
			shared[s.Name] = s.Value
		default:
			shared[s.Name] = isSet
		}
	}
	return shared
}

func checkSettings(a *assessment) outcome {
	for _, name := range slices.Concat([]string{backupKey}, sharedValues, sharedSwitches) {
		groups := groupBy(a.reporting, func(n *Node) string { return n.Report.setting(name) })
		if len(groups) < 2 {
			continue
		}
		severity := console.SeverityWarning
		if name == backupKey || name == "KAI_BACKUP_URL" { // such a node takes no part in the snapshots
			severity = console.SeverityError
		}
		fix := "Set the same " + name + " on every node, and restart the changed nodes one at a time."
		if name == backupKey {
			fix += " Keep every key that `kai backup keys` shows in use, in a comma-separated list, or its " +
				"snapshots cannot be restored."
		}
		a.disagreement(groups, console.Finding{
			ID: "settings_differ", Severity: severity, Summary: name + " differs between nodes", Fix: fix,
		})
	}
	agree := "the shared settings agree on " + count(len(a.reporting), "node")
	if unknown := compareCredentials(a); unknown > 0 {
		return passed("%s; the users and tokens of %s were not compared, which needs this release and a protected "+
			"peer port", agree, count(unknown, "node"))
	}
	return passed("%s", agree)
}

func checkVersions(a *assessment) outcome {
	const upgrade = "Finish the rolling upgrade. Some features stay off until every node runs the new release."
	groups := groupBy(a.alive(), func(n *Node) string { return n.Version })
	if len(groups) > 1 {
		a.disagreement(groups, console.Finding{
			ID: "mixed_versions", Severity: console.SeverityWarning,
			Summary: fmt.Sprintf("The nodes run %d different versions", len(groups)), Fix: upgrade,
		})
	}
	if len(groups) == 0 {
		return noReports
	}
	return passed("every node runs %s", groups[0].value)
}

func checkZones(a *assessment) outcome {
	zones := groupBy(a.alive(), func(n *Node) string { return n.Zone })
	switch {
	case a.singleNode():
		return skipped("the cluster is a single node")
	case len(zones) == 0:
		a.note("no_zones", console.SeverityInfo, "No node has a zone, so replicas may share a failure domain",
			"If the nodes are in several zones or racks, set KAI_ZONE on every node.")
		return skipped("KAI_ZONE is not set")
	}
	a.flag(a.nodesWhere(func(n *Node) bool { return n.Alive && n.Zone == "" }), problem{
		id: "zone_missing", severity: console.SeverityWarning,
		one: "has no zone, so all zones are ignored", many: "have no zone, so all zones are ignored",
		fix: "Set KAI_ZONE on every node.",
	})
	var spread []string
	for _, z := range zones {
		spread = append(spread, z.value+": "+count(len(z.nodes), "node"))
	}
	if n := a.Status.SingleZoneQuorum; n > 0 {
		a.note("single_zone_quorum", console.SeverityWarning,
			"An outage of one zone would leave "+count(n, "partition")+" without a quorum",
			"Run nodes in at least three zones.", spread...)
	}
	return passed("the nodes that are up are in %s", count(len(zones), "zone"))
}

func checkPorts(a *assessment) outcome {
	unencrypted := false
	for _, name := range []string{"client", "peer", "gossip", "admin"} {
		port := func(r *Report) console.PortSecurity {
			for _, p := range r.Security.Ports {
				if p.Name == name {
					return p
				}
			}
			return console.PortSecurity{}
		}
		flag := func(id, severity, what string, match func(console.PortSecurity) bool) bool {
			nodes := a.reportsWhere(func(r *Report) bool { return port(r).Exposed && match(port(r)) })
			if len(nodes) > 0 {
				a.flag(nodes, problem{
					id: id, severity: severity, fix: sentence(port(nodes[0].Report).Fix),
					one: "exposes its " + name + " port " + what, many: "expose their " + name + " port " + what,
					detail: func(n *Node) string { return port(n.Report).Problem },
				})
			}
			return len(nodes) > 0
		}
		flag("port_unprotected", console.SeverityWarning, "without authentication",
			func(p console.PortSecurity) bool { return !p.Protected })
		unencrypted = flag("port_unencrypted", console.SeverityInfo, "without encryption",
			func(p console.PortSecurity) bool { return p.Protected && !p.Encrypted }) || unencrypted
	}
	if unencrypted {
		return passed("every port needs credentials or listens on loopback")
	}
	return passed("every port is authenticated and encrypted, or listens on loopback")
}

// checkFiles covers the certificates, tokens and user lists that nodes reload.
func checkFiles(a *assessment) outcome {
	flag := func(p problem, describe func(console.ReloadedFile) string) {
		p.detail = func(n *Node) string {
			var lines []string
			for _, f := range n.Report.Security.Files {
				if text := describe(f); text != "" {
					lines = append(lines, f.Setting+" "+text)
				}
			}
			return strings.Join(lines, "; ")
		}
		a.flag(a.nodesWhere(func(n *Node) bool { return n.Report != nil && p.detail(n) != "" }), p)
	}
	now := a.Status.Now
	const renew = "Renew the certificate. Nodes reload the file without a restart."
	flag(problem{
		id: "certificate_expired", severity: console.SeverityError, fix: renew,
		one: "uses an expired certificate", many: "use expired certificates",
	}, func(f console.ReloadedFile) string {
		if f.Expires == nil || f.Expires.After(now) {
			return ""
		}
		return "expired " + span(now.Sub(*f.Expires)) + " ago"
	})
	flag(problem{
		id: "certificate_expiring", severity: console.SeverityWarning, fix: renew,
		one: "uses a certificate that expires soon", many: "use certificates that expire soon",
	}, func(f console.ReloadedFile) string {
		if f.Expires == nil || !f.Expires.After(now) || f.Expires.Sub(now) > expiryNotice {
			return ""
		}
		return "expires in " + span(f.Expires.Sub(now))
	})
	flag(problem{
		id: "file_broken", severity: console.SeverityWarning, one: "cannot reload a certificate, token or user file",
		fix: "Repair the file. The node uses the previous contents for now, but could not restart.",
	}, func(f console.ReloadedFile) string {
		if f.Error == "" {
			return ""
		}
		return "is invalid: " + strings.TrimPrefix(f.Error, f.Setting+": ")
	})
	if len(a.reportsWhere(func(r *Report) bool { return len(r.Security.Files) > 0 })) == 0 {
		return skipped("no certificate, token or user file is configured")
	}
	return passed("all files load, and no certificate expires within %s", span(expiryNotice))
}
