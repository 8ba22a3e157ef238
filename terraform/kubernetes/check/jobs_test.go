package check

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/yaml"
)

func jobPods(t *testing.T) (restore, drill corev1.PodTemplateSpec) {
	t.Helper()
	var job batchv1.Job
	var cron batchv1.CronJob
	for name, into := range map[string]any{"../restore/job.yaml": &job, "../drill/cronjob.yaml": &cron} {
		content, err := os.ReadFile(name)
		if err == nil {
			err = yaml.UnmarshalStrict(content, into)
		}
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
	}
	return job.Spec.Template, cron.Spec.JobTemplate.Spec.Template
}

func TestJobsFitTheCluster(t *testing.T) {
	m := load(t)
	restore, drill := jobPods(t)
	for _, pod := range []corev1.PodTemplateSpec{restore, drill} {
		c := pod.Spec.Containers[0]
		if labels.SelectorFromSet(m.set.Spec.Selector.MatchLabels).Matches(labels.Set(pod.Labels)) {
			t.Errorf("%s: the services would select this pod", c.Name)
		}
		if pod.Spec.ServiceAccountName != m.account.Name || c.EnvFrom[0].ConfigMapRef.Name != m.config.Name ||
			c.EnvFrom[1].SecretRef.Name != "kai" {
			t.Errorf("%s does not have the nodes' identity and settings", c.Name)
		}
	}
	admits := func(rule networkingv1.NetworkPolicyIngressRule) bool {
		from := rule.From[0].PodSelector
		return from != nil && labels.SelectorFromSet(from.MatchLabels).Matches(labels.Set(restore.Labels)) &&
			slices.ContainsFunc(rule.Ports, func(p networkingv1.NetworkPolicyPort) bool {
				return p.Port.IntVal == 11214
			})
	}
	if !slices.ContainsFunc(m.network.Spec.Ingress, admits) {
		t.Error("the network policy keeps the restore from the admin port")
	}
	admin := fmt.Sprintf("--admin=%s-0.%s:11214", m.set.Name, m.set.Spec.ServiceName)
	if args := restore.Spec.Containers[0].Args; !slices.Contains(args, admin) || !slices.Contains(args, "--dry-run") {
		t.Errorf("the restore must have %s and start as a dry run: %q", admin, args)
	}
}

// TestJobCommands runs each job's command, with the pods' settings, against a node on loopback.
func TestJobCommands(t *testing.T) {
	kai, pid := buildKai(t), os.Getpid() // the process ID selects a loopback address that no other test uses
	ip, bucket := fmt.Sprintf("127.%d.%d.%d", 192+pid>>16, pid>>8&255, pid&255), "KAI_BACKUP_URL=file://"+t.TempDir()
	admin := "--admin=" + ip + ":11214"
	node := exec.CommandContext(t.Context(), kai, "node")
	node.Env = []string{
		bucket, "KAI_BACKUP_INTERVAL=0", "KAI_PARTITIONS=16", "KAI_DATA_DIR=" + t.TempDir(),
		"KAI_LISTEN=" + ip + ":11211", "KAI_PEER_LISTEN=" + ip + ":11212",
		"KAI_GOSSIP_LISTEN=" + ip + ":11213", "KAI_ADMIN_LISTEN=" + ip + ":11214",
	}
	secrets := secret(t, kai)
	node.Env = append(node.Env, secrets...)
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Wait() }) // the test's context has killed it

	env := append(secrets, bucket, "KAI_ADVERTISE="+ip)
	for name, value := range load(t).config.Data {
		env = append(env, name+"="+value)
	}
	restore, drill := jobPods(t)
	local := strings.NewReplacer("--admin=kai-0.kai-nodes:11214", admin, "--dir=/data", "--dir="+t.TempDir())
	for _, args := range [][]string{
		{"healthcheck", "--wait=1m", admin}, {"backup", "create", admin},
		restore.Spec.Containers[0].Args, drill.Spec.Containers[0].Args,
	} {
		for i := range args {
			args[i] = local.Replace(args[i])
		}
		cmd := exec.CommandContext(t.Context(), kai, args...)
		cmd.Env = env
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("kai %q: %v\n%s", args, err, out)
		}
	}
}
