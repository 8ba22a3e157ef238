package check

import (
	"bytes"
	"encoding/base64"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/yaml"
)

const (
	chart     = "../../helm"
	allValues = "testdata/values.yaml"
)

func needHelm(t *testing.T) {
	t.Helper()
	if _, err := exec.LookPath("helm"); err != nil && os.Getenv("KAI_INFRA_PINNED") == "" {
		t.Skip("not installed (with micromamba, make infra installs it): helm")
	}
}

// helm runs a command for the oldest Kubernetes that the chart supports, unless args name another version.
func helm(t *testing.T, command string, args ...string) ([]byte, error) {
	t.Helper()
	needHelm(t)
	args = append([]string{command, "--set=image=kai:1", "--kube-version=1.30.0"}, args...)
	cmd := exec.CommandContext(t.Context(), "helm", args...)
	cmd.Env = append(os.Environ(), "KUBECONFIG="+os.DevNull)
	return cmd.CombinedOutput()
}

// release is the rendered chart.
type release struct {
	manifests
	secret  corev1.Secret
	scaleIn batchv1.Job
	restore batchv1.Job
	drill   batchv1.CronJob
	monitor map[string]any
	rollout batchv1.Job
	service corev1.Service
	alerts  map[string]any
	budget  policyv1.PodDisruptionBudget
	rights  rbacv1.Role                    // of the rollout
	objects []metav1.PartialObjectMetadata // all of them
}

// render renders the release "sessions" in the namespace "shop". A field that Kubernetes does not know is an error.
func render(t *testing.T, flags ...string) (r release) {
	t.Helper()
	out, err := helm(t, "template", append([]string{"sessions", chart, "--namespace=shop"}, flags...)...)
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	objects := map[string]any{
		"ConfigMap sessions": &r.config, "ServiceAccount sessions": &r.account, "StatefulSet sessions": &r.set,
		"Service sessions": &r.service, "Service sessions-nodes": new(corev1.Service),
		"PodDisruptionBudget sessions": &r.budget, "NetworkPolicy sessions": &r.network,
		"Secret sessions": &r.secret, "Job sessions-scale-in": &r.scaleIn, "Job sessions-restore": &r.restore,
		"CronJob sessions-drill": &r.drill, "ServiceMonitor sessions": &r.monitor,
		"Job sessions-rollout": &r.rollout, "PrometheusRule sessions": &r.alerts,
	}
	for _, hook := range []string{" sessions-scale-in", " sessions-rollout"} {
		objects["ServiceAccount"+hook] = new(corev1.ServiceAccount)
		objects["Role"+hook], objects["RoleBinding"+hook] = new(rbacv1.Role), new(rbacv1.RoleBinding)
	}
	objects["Role sessions-rollout"] = &r.rights
	for doc := range bytes.SplitSeq(out, []byte("\n---\n")) {
		var is metav1.PartialObjectMetadata
		if err := yaml.Unmarshal(doc, &is); err != nil || objects[is.Kind+" "+is.Name] == nil {
			t.Fatalf("unexpected object (%v):\n%s", err, doc)
		}
		if err := yaml.UnmarshalStrict(doc, objects[is.Kind+" "+is.Name]); err != nil {
			t.Fatalf("%v:\n%s", err, doc)
		}
		r.objects = append(r.objects, is)
	}
	return r
}

func TestChartLints(t *testing.T) {
	for _, values := range []string{chart + "/values.yaml", allValues} {
		if out, err := helm(t, "lint", "--strict", chart, "--values", values); err != nil {
			t.Errorf("%s: %v\n%s", values, err, out)
		}
	}
}

func TestManifestsAreCurrent(t *testing.T) {
	needHelm(t)
	dir, files := t.TempDir(), 0
	if out, err := exec.CommandContext(t.Context(), chart+"/generate", dir).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		files++
		want, err := os.ReadFile(filepath.Join(dir, name))
		if got, _ := os.ReadFile(filepath.Join("..", name)); !bytes.Equal(got, want) {
			t.Errorf("%s differs from the chart: change the chart, and run make manifests", name)
		}
		return err
	})
	if err != nil || files == 0 {
		t.Fatalf("%d files: %v", files, err)
	}
}

func TestKaiAcceptsTheChartsSettings(t *testing.T) {
	r := render(t, "--values", allValues)
	r.secret = renderSecret(t, false)
	config := exec.CommandContext(t.Context(), buildKai(t), "config")
	config.Env = []string{"KAI_ADVERTISE=127.0.0.1"}
	for name, value := range r.config.Data {
		config.Env = append(config.Env, name+"="+value)
	}
	for name, value := range r.secret.Data {
		if key, err := base64.StdEncoding.DecodeString(string(value)); err != nil || len(key) != 32 {
			t.Errorf("%s has %d bytes: %v", name, len(key), err)
		}
		config.Env = append(config.Env, name+"="+string(value))
	}
	if out, err := config.CombinedOutput(); err != nil || len(r.secret.Data) != 3 {
		t.Fatalf("%d keys, %v\n%s", len(r.secret.Data), err, out)
	}
	for name, want := range map[string]string{
		"KAI_MAX_VALUE_BYTES": "8388608", "KAI_EXPIRATION": "true", "KAI_MEMORY_LIMIT": "8GiB",
		"KAI_BOOTSTRAP_EXPECT": "6", "KAI_DRAIN_TIMEOUT": "0s", "KAI_DISCOVERY": "dns:sessions-nodes:11213",
		"KAI_BACKUP_URL": "s3://snapshots?region=eu-central-1&prefix=kai/",
	} {
		if got := r.config.Data[name]; got != want {
			t.Errorf("%s is %q, want %q", name, got, want)
		}
	}
}

func TestEveryPodCanReadTheSecrets(t *testing.T) {
	r := render(t, "--values", allValues, "--set=backup.restoreArgs={--dry-run},secret.name=keys,secret.create=false")
	for _, pod := range []corev1.PodTemplateSpec{
		r.set.Spec.Template, r.scaleIn.Spec.Template, r.restore.Spec.Template, r.drill.Spec.JobTemplate.Spec.Template,
		r.rollout.Spec.Template,
	} {
		c := pod.Spec.Containers[0]
		if len(c.VolumeMounts) == 0 || len(c.EnvFrom) < 2 {
			t.Fatalf("%s has no Secrets: %+v", c.Name, c)
		}
		mount, volume := c.VolumeMounts[len(c.VolumeMounts)-1], pod.Spec.Volumes[len(pod.Spec.Volumes)-1]
		if c.EnvFrom[1].SecretRef.Name != "keys" || len(pod.Spec.ImagePullSecrets) != 1 ||
			mount.MountPath != "/etc/kai/users" || mount.Name != volume.Name || volume.Secret.SecretName != "users" {
			t.Errorf("%s lacks a Secret: %+v", c.Name, pod.Spec)
		}
	}
	if text, _ := yaml.Marshal(r.monitor); !strings.Contains(string(text), "name: keys") {
		t.Errorf("the ServiceMonitor does not use the Secret:\n%s", text)
	}
}

func TestOnlyNewSettingsOutdateThePods(t *testing.T) {
	pods := func(r release) string { return r.set.Spec.Template.String() }
	before := render(t)
	if before.set.Spec.UpdateStrategy.Type != appsv1.OnDeleteStatefulSetStrategyType {
		t.Error("an upgrade would replace pods by itself")
	}
	if pods(render(t, "--set=replicas=5")) != pods(before) {
		t.Error("scaling outdates the pods")
	}
	if pods(render(t, "--set=settings.KAI_EXPIRATION=true")) == pods(before) {
		t.Error("a rollout would not apply new settings")
	}
}

func TestABucketTurnsOnHibernationAndContinuousBackup(t *testing.T) {
	for values, want := range map[string]string{
		"backup.url=":       " ",
		"backup.url=s3://b": "true ", // the node's default
		"backup.url=s3://b,backup.hibernate=false,backup.continuous=0s": "false 0s",
	} {
		settings := render(t, "--set", values).config.Data
		if got := settings["KAI_HIBERNATE"] + " " + settings["KAI_BACKUP_CONTINUOUS"]; got != want {
			t.Errorf("%s gives %q, want %q", values, got, want)
		}
	}
}

func TestScaleInHook(t *testing.T) {
	r := render(t, "--set=replicas=4")
	pod := r.scaleIn.Spec.Template
	want := []string{"scale-in", "--allow-empty", "--replicas=4", "sessions-nodes"}
	if got := pod.Spec.Containers[0].Args; !slices.Equal(got, want) {
		t.Errorf("the hook runs %q, want %q", got, want)
	}
	if when := r.scaleIn.Annotations["helm.sh/hook"]; when != "pre-upgrade,pre-rollback" {
		t.Errorf("the hook runs at %q", when)
	}
	admits := func(peer networkingv1.NetworkPolicyPeer) bool {
		return peer.PodSelector != nil &&
			labels.SelectorFromSet(peer.PodSelector.MatchLabels).Matches(labels.Set(pod.Labels))
	}
	if admin := r.network.Spec.Ingress[2]; admin.Ports[0].Port.IntVal != 11214 ||
		!slices.ContainsFunc(admin.From, admits) {
		t.Error("the network policy keeps the hook from the admin port")
	}
	if render(t, "--set=replicas=0").scaleIn.Name != "" {
		t.Error("scaling to zero tries to drain")
	}
}

func TestProbesFollowAdminTLS(t *testing.T) {
	c := render(t, "--set=settings.KAI_ADMIN_TLS_CERT_FILE=/etc/kai/tls/tls.crt").set.Spec.Template.Spec.Containers[0]
	for _, probe := range []*corev1.Probe{c.StartupProbe, c.LivenessProbe, c.ReadinessProbe} {
		if probe.HTTPGet.Scheme != corev1.URISchemeHTTPS {
			t.Errorf("%s is probed without TLS", probe.HTTPGet.Path)
		}
	}
}

func TestChartRefusesMistakes(t *testing.T) {
	for values, want := range map[string]string{
		"replica=5":                      "replica",
		"replicas=2":                     "too few for the quorum",
		"resources.requests.memory=2GB":  "memory",
		"backup.url=file:///data/backup": "url",
		"backup.autoRecover=5m":          "set backup.url",
		"settings.KAI_ADMIN_TOKEN=x":     "add it to the Secret sessions",
		"settings.KAI_QUORUM=1:1:1":      "set quorum instead",
		"settings.KAI_LISTEN=:1":         "the chart sets this variable",
		"nameOverride=my.cache":          "cannot name a Service",

		"backup.url=s3://b,backup.autoRecover=5m,backup.continuous=0s": "remove backup.continuous",
		"backup.url=s3://b,terminationGracePeriodSeconds=30":           "at least 120",
	} {
		out, err := helm(t, "template", "sessions", chart, "--set", values)
		if err == nil || !strings.Contains(string(out), want) {
			t.Errorf("%s must fail with %q: %v\n%.500s", values, want, err, out)
		}
	}
}
