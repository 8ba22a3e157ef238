package health

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"slices"

	"kai/node/console"
	"kai/node/internal/host/config"
)

// comparedCredentials are the variables whose contents should be the same on all nodes.
var comparedCredentials = config.Marked(config.AgreeContents)

// CredentialWarning describes a token or password that a node accepts, but that is probably a mistake.
type CredentialWarning struct {
	Setting string `json:"setting"`
	Problem string `json:"problem"`
	Fix     string `json:"fix"`
}

// keyDigests fills in r.KeyedDigests for the key of one survey. Whoever has both can test guesses, so a node whose
// peer port is open to strangers gives none.
func (r *Report) keyDigests(key string) {
	open := func(p console.PortSecurity) bool { return p.Name == "peer" && p.Exposed && !p.Protected }
	if key != "" && !slices.ContainsFunc(r.Security.Ports, open) {
		r.KeyedDigests = map[string][]byte{}
		for name, digest := range r.Digests {
			mac := hmac.New(sha256.New, []byte(key))
			mac.Write(digest)
			r.KeyedDigests[name] = mac.Sum(nil)
		}
	}
	r.Digests = nil
}

// compareCredentials reports the nodes whose users or tokens differ from the others'. It returns the number of nodes
// that have some but gave no digest. A finding numbers the variants, and shows nothing that is derived from them.
func compareCredentials(a *assessment) (unknown int) {
	for _, name := range comparedCredentials {
		groups := groupBy(a.reporting, func(n *Node) string { return string(n.Report.KeyedDigests[name]) })
		if len(groups) < 2 {
			continue
		}
		for i := range groups {
			groups[i].value = fmt.Sprintf("variant %d", i+1)
		}
		what, fix := "tokens", "Nodes reload a token file, and read a variable when they start."
		if name == "KAI_AUTH_FILE" {
			what, fix = "users, passwords or rules", "Nodes reload the file without a restart."
		}
		a.disagreement(groups, console.Finding{
			ID: "credentials_differ", Severity: console.SeverityWarning,
			Summary: fmt.Sprintf("The %s of %s differ between nodes", what, name),
			Fix:     "Give every node the same ones, or revoked access survives on some. " + fix,
		})
	}
	return len(a.reportsWhere(func(r *Report) bool {
		return slices.ContainsFunc(comparedCredentials, func(name string) bool {
			return r.Settings[name] == isSet && r.KeyedDigests[name] == nil
		})
	}))
}

// checkCredentials adds a finding for each distinct warning, with the nodes that have it.
func checkCredentials(a *assessment) outcome {
	var seen []CredentialWarning
	for _, n := range a.reporting {
		for _, w := range n.Report.CredentialWarnings {
			if slices.Contains(seen, w) {
				continue
			}
			seen = append(seen, w)
			a.flag(a.reportsWhere(func(r *Report) bool { return slices.Contains(r.CredentialWarnings, w) }), problem{
				id: "credential_suspect", severity: console.SeverityWarning, fix: sentence(w.Fix),
				one: "has a probable mistake in " + w.Setting, many: "have a probable mistake in " + w.Setting,
				detail: func(*Node) string { return w.Problem },
			})
		}
	}
	if len(a.reportsWhere(func(r *Report) bool {
		return slices.ContainsFunc(comparedCredentials, func(name string) bool { return r.Settings[name] == isSet })
	})) == 0 {
		return skipped("no token or user is configured")
	}
	return passed("no node reports a token or password that looks like a mistake")
}
