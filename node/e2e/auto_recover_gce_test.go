//go:build linux

package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// instanceGroup is Compute Engine's API and metadata service for one managed instance group, named kai.
type instanceGroup struct {
	mu          sync.Mutex
	status      map[*rig.Node]string
	unreachable string // the zones that do not answer, as the elements of a JSON array
}

// launch starts n on a new instance.
func (g *instanceGroup) launch(t *testing.T, n *rig.Node, env []string) {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Metadata-Flavor", "Google")
		answer, known := map[string]string{
			"/computeMetadata/v1/project/project-id":                      "ours",
			"/computeMetadata/v1/instance/id":                             n.Name,
			"/computeMetadata/v1/instance/zone":                           "projects/1/zones/a",
			"/computeMetadata/v1/instance/preempted":                      "FALSE",
			"/computeMetadata/v1/instance/service-accounts/default/token": `{"access_token":"t","expires_in":3600}`,
			"/compute/v1/projects/ours/aggregated/instances":              g.list(),
		}[r.URL.Path]
		if !known {
			w.WriteHeader(http.StatusNotFound)
		}
		_, _ = fmt.Fprint(w, answer) // the node may have been killed
	}))
	t.Cleanup(server.Close)
	g.change(func() { g.status[n] = "RUNNING" })
	n.Env = append([]string{
		"KAI_DISCOVERY=gce:group=kai", "GCE_METADATA_HOST=" + server.Listener.Addr().String(),
		"CLOUDSDK_API_ENDPOINT_OVERRIDES_COMPUTE=" + server.URL + "/compute/v1/",
		"GOOGLE_APPLICATION_CREDENTIALS=", "GOOGLE_CLOUD_PROJECT=", "HOME=" + t.TempDir(),
	}, env...)
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
}

func (g *instanceGroup) change(edit func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	edit()
}

func (g *instanceGroup) list() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	var all []string
	for n, status := range g.status {
		all = append(all, fmt.Sprintf(`{"id":%q,"status":%q,"zone":"a","networkInterfaces":[{"networkIP":%q}],
			"metadata":{"items":[{"key":"created-by","value":"x/instanceGroupManagers/kai"}]}}`, n.Name, status, n.IP))
	}
	return fmt.Sprintf(`{"items":{"zones/a":{"instances":[%s]}},"unreachables":[%s]}`,
		strings.Join(all, ","), g.unreachable)
}

// TestUnattendedRecoveryWaitsForGCE loses a quorum. The survivor waits while the cloud runs one of the missing
// machines, and while its answer lacks a zone.
func TestUnattendedRecoveryWaitsForGCE(t *testing.T) {
	c, group := prepare(t, 5), &instanceGroup{status: map[*rig.Node]string{}}
	env := continuousEnv("file://"+t.TempDir(), "KAI_CLUSTER=e2e", "KAI_BOOTSTRAP_EXPECT=3", "KAI_AUTO_RECOVER=90s",
		"KAI_REPLACE_AFTER=30s")
	lost, survivor, fresh := c.Nodes[:2], c.Nodes[2], c.Nodes[3:]
	for _, n := range c.Nodes[:3] {
		group.launch(t, n, env)
	}
	c.mustRecover(c.Nodes[:3]...)
	kept := c.fill(0, "kept", 200)
	c.awaitRecoveryPoint(survivor, time.Now())
	for i, n := range lost {
		n.Kill()
		group.launch(t, fresh[i], env)
	}
	group.change(func() { group.status[lost[0]] = "TERMINATED" })
	c.awaitReason(survivor, "the cloud is still running the machine at "+lost[1].Gossip())
	group.change(func() { delete(group.status, lost[1]); group.unreachable = `"zones/b"` })
	c.awaitReason(survivor, "the cloud cannot confirm")
	group.change(func() { group.unreachable = "" })
	c.mustRecover(c.Nodes[2:]...)
	mustHold(t, fresh[0], kept, nil)
}
