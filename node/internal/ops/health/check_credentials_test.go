package health

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"kai/node/console"
)

// withUsers returns a cluster whose nodes have these users. A node with "" runs a release that gives no digests.
func withUsers(key string, users ...string) Facts {
	f := flawless(len(users))
	for i, text := range users {
		r := f.Nodes[i].Report
		if r.Settings["KAI_AUTH_FILE"] = isSet; text != "" {
			r.Digests = map[string][]byte{"KAI_AUTH_FILE": []byte(text)}
			r.keyDigests(key)
		}
	}
	return *f
}

func TestCredentialsAreCompared(t *testing.T) {
	h := Assess(withUsers("key", "a", "b", "a", ""))
	i := slices.IndexFunc(h.Findings, func(f console.Finding) bool { return f.ID == "credentials_differ" })
	if i < 0 || fmt.Sprint(h.Findings[i].Nodes, h.Findings[i].Details) != "[n1] [2 nodes: variant 1 n1: variant 2]" {
		t.Errorf("findings: %+v", h.Findings)
	}
	other := Assess(withUsers("another key", "c", "d", "c", ""))
	if fmt.Sprint(other.Findings) != fmt.Sprint(h.Findings) {
		t.Errorf("the findings depend on the secrets: %+v", other.Findings)
	}
	for want, users := range map[string][]string{
		"agree on 3 nodes}": {"a", "a", "a"}, "users and tokens of 1 node were not compared": {"a", "a", ""},
	} {
		if got := fmt.Sprint(Assess(withUsers("key", users...)).Checks); !strings.Contains(got, want) {
			t.Errorf("%q: %s, want %s", users, got, want)
		}
	}
}

func TestDigestsLeaveANodeOnlyKeyedAndOnProtectedLinks(t *testing.T) {
	sent := func(key string, protected bool) string {
		r := Report{Digests: map[string][]byte{"KAI_ADMIN_TOKEN": []byte("digest")}}
		r.Security.Ports = []console.PortSecurity{{Name: "peer", Exposed: true, Protected: protected}}
		r.keyDigests(key)
		text, _ := json.Marshal(r)
		return string(text)
	}
	if one := sent("one", true); !strings.Contains(one, "KAI_ADMIN_TOKEN") || one == sent("two", true) {
		t.Errorf("the digest is missing or does not depend on the key: %s", one)
	}
	if got := sent("", true) + sent("one", false); strings.Contains(got, "KAI_ADMIN_TOKEN") {
		t.Errorf("a digest is sent without a key, or to strangers: %s", got)
	}
}

func TestCredentialWarningsBecomeFindings(t *testing.T) {
	f := flawless(3)
	for _, n := range f.Nodes[1:] {
		n.Report.CredentialWarnings = []CredentialWarning{{"KAI_AUTH_FILE", "line 2 is odd", "correct it"}}
	}
	h := Assess(*f)
	if got := h.Findings[0]; h.Verdict != console.Healthy || got.ID != "credential_suspect" ||
		got.Fix != "Correct it." ||
		fmt.Sprint(got.Nodes, got.Details) != "[n1 n2] [2 nodes: line 2 is odd]" {
		t.Errorf("%s: %+v", h.Verdict, h.Findings)
	}
}
