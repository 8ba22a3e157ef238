//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"kai/node/internal/test/rig"
)

// composePrometheus returns the command that starts Prometheus as the compose file does, with the script and the
// configuration moved from their containers to this machine, and the URL of the server.
func composePrometheus(t *testing.T, c *cluster, env ...string) (*exec.Cmd, string) {
	t.Helper()
	dir, addr := t.TempDir(), rig.ClaimNet(t)+".1:9090"
	rules, err := filepath.Abs("../../telemetry/alerts/kai.rules.yml")
	if err != nil {
		t.Fatal(err)
	}
	moves := []string{"/etc/kai/kai.rules.yml", rules, "/tmp/kai-read-token", dir + "/token"}
	for i, n := range c.Nodes {
		moves = append(moves, fmt.Sprintf("kai-%d:11214", i+1), n.Admin())
	}
	for _, name := range []string{"prometheus.sh", "prometheus.yml"} {
		text, err := os.ReadFile("../../terraform/compose/monitoring/" + name)
		if err == nil {
			err = os.WriteFile(dir+"/"+name, []byte(strings.NewReplacer(moves...).Replace(string(text))), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.Command("sh", dir+"/prometheus.sh", "--config.file="+dir+"/prometheus.yml",
		"--storage.tsdb.path="+dir+"/data", "--enable-feature=exemplar-storage", "--web.listen-address="+addr)
	cmd.Env = append(env, "PATH="+os.Getenv("PATH"))
	return cmd, "http://" + addr
}

// The compose profile's Prometheus scrapes the nodes, answers every query of every dashboard, and has exemplars that
// lead to Jaeger.
func TestJaegerWithPrometheus(t *testing.T) {
	const readTokens = "KAI_ADMIN_READ_TOKEN=first-token-of-this-test,second-token-of-this-test"
	for name, tokens := range map[string][]string{
		"open":      nil,
		"protected": {readTokens, "KAI_ADMIN_TOKEN=admin-token-of-this-test"},
	} {
		t.Run(name, func(t *testing.T) {
			j := startJaeger(t)
			rig.NeedsTool(t, "prometheus", "prometheus")
			c := startExporting(t, j, tokens...)
			env := []string{"NODES_EXPORT_TRACES=yes"}
			if tokens != nil {
				env = append(env, readTokens, "NODES_HAVE_ADMIN_TOKEN=yes")
			}
			cmd, server := composePrometheus(t, c, env...)
			runServer(t, cmd, server+"/-/ready")
			checkPrometheus(t, server, c, j)
		})
	}
}

func checkPrometheus(t *testing.T, server string, c *cluster, j jaeger) {
	boards, interval := grafanaBoards(t), map[string]string{"__rate_interval": "1m"}
	ask := func(route, expr string, answer any) error {
		return rig.AskJSON(server+"/api/v1/"+route+"?query="+url.QueryEscape(expr), answer)
	}
	rig.Eventually(t, rig.Slow, "the Replica variable offers every node", func() error {
		var ids struct{ Data []string }
		if err := rig.AskJSON(server+"/api/v1/label/node_id/values?match[]=kai_node_info", &ids); len(ids.Data) != 3 {
			return fmt.Errorf("it offers %q (%v)", ids.Data, err)
		}
		return nil
	})

	latency, a := boards["traces"].query(t, "Latency"), c.Client(0)
	if !latency.Exemplar {
		t.Error("the latency panel does not ask for exemplars")
	}
	rig.Eventually(t, rig.Slow, "an exemplar of the latency panel leads to Jaeger", func() error {
		a.Do(rig.Command{Verb: "set", Key: "k", Value: "v"})
		var answer struct {
			Data []struct {
				Exemplars []struct{ Labels map[string]string }
			}
		}
		if err := ask("query_exemplars", boards["traces"].expand(latency.Expr, interval), &answer); err != nil {
			return err
		} else if len(answer.Data) == 0 {
			return errors.New("no exemplar has arrived")
		}
		_, err := j.trace(answer.Data[0].Exemplars[0].Labels["trace_id"])
		return err
	})

	for name, board := range boards {
		for _, p := range board.Panels {
			for _, q := range p.Targets {
				if q.Expr == "" {
					continue
				}
				if err := ask("query", board.expand(q.Expr, interval), nil); err != nil {
					t.Errorf("%s, %s: %v", name, p.Title, err)
				}
			}
		}
	}
	var rules struct{ Data struct{ Groups []any } }
	if err := rig.AskJSON(server+"/api/v1/rules", &rules); err != nil || len(rules.Data.Groups) == 0 {
		t.Errorf("no alert rules are loaded (%v)", err)
	}
}
