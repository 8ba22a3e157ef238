package check

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

// renderSecret renders the chart's Secret against a stand-in for the API server, in whose namespace that Secret may
// exist already. It returns the zero value if the chart generates none.
func renderSecret(t *testing.T, exists bool, flags ...string) (secret corev1.Secret) {
	t.Helper()
	const secrets = "/api/v1/namespaces/shop/secrets"
	replies := map[string]string{
		"/version": `{"major": "1", "minor": "30", "gitVersion": "v1.30.0"}`,
		"/api":     `{"kind": "APIVersions", "versions": ["v1"]}`,
		"/apis":    `{"kind": "APIGroupList", "groups": []}`,
		"/api/v1": `{"kind": "APIResourceList", "groupVersion": "v1",
			"resources": [{"name": "secrets", "namespaced": true, "kind": "Secret", "verbs": ["get", "list"]}]}`,
		secrets: `{"apiVersion": "v1", "kind": "SecretList", "items": []}`,
	}
	if exists {
		replies[secrets+"/sessions"] = `{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "sessions"}}`
	}
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if replies[r.URL.Path] == "" {
			w.WriteHeader(http.StatusNotFound)
		}
		_, _ = w.Write([]byte(replies[r.URL.Path]))
	}))
	defer api.Close()

	// The stand-in knows only Secrets, so the other objects are left out.
	dir := t.TempDir()
	err := os.CopyFS(dir, os.DirFS(chart))
	others, _ := filepath.Glob(dir + "/templates/*.yaml")
	for _, file := range others {
		if err == nil && filepath.Base(file) != "secret.yaml" {
			err = os.Remove(file)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	out, err := helm(t, "template", append([]string{
		"sessions", dir, "--namespace=shop", "--dry-run=server", "--disable-openapi-validation",
		"--kube-apiserver=" + api.URL,
	}, flags...)...)
	if err == nil {
		err = yaml.UnmarshalStrict([]byte(strings.TrimPrefix(strings.TrimSpace(string(out)), "---")), &secret)
	}
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return secret
}

func TestOnlyAnInstallationWithoutTheSecretGeneratesKeys(t *testing.T) {
	if len(renderSecret(t, false).Data) != 3 {
		t.Error("an installation generates no keys")
	}
	for when, secret := range map[string]corev1.Secret{
		"the Secret exists":       renderSecret(t, true),
		"it is an upgrade":        renderSecret(t, false, "--is-upgrade"),
		"it cannot see a cluster": render(t).secret,
	} {
		if secret.Name != "" {
			t.Errorf("the chart generates keys although %s", when)
		}
	}
}
