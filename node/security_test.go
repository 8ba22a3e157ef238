package node

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"testing"
)

// logOfStart returns what a node logs before it binds its ports, and why it stopped.
func logOfStart(t *testing.T, environ map[string]string) (log, metrics string, err error) {
	t.Helper()
	environ["KAI_DATA_DIR"], environ["KAI_ADVERTISE"] = t.TempDir(), "127.0.0.1"
	cfg, err := Load(environ)
	if err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	logger := slog.New(slog.NewTextHandler(&out, nil))
	err = Run(t.Context(), cfg, Options{Logger: logger, Identified: func(self Self) error {
		families, err := self.Metrics.Gather()
		for _, f := range families {
			for _, m := range f.Metric {
				if f.GetName() == "kai_port_unprotected" && m.GetGauge().GetValue() == 1 {
					metrics += m.Label[0].GetValue() + " "
				}
			}
		}
		return errors.Join(err, errors.New("far enough"))
	}})
	return out.String(), metrics, err
}

func TestExposedPortsAreReportedOnce(t *testing.T) {
	const warning = `level=WARN msg="a port listens beyond loopback without protection" port=`
	if log, metrics, _ := logOfStart(t, map[string]string{}); strings.Contains(log, "loopback") || metrics != "" {
		t.Errorf("with the defaults: %s%s", log, metrics)
	}
	log, metrics, _ := logOfStart(t, map[string]string{
		"KAI_LISTEN": ":11211", "KAI_PEER_LISTEN": ":11212", "KAI_GOSSIP_LISTEN": ":11213", "KAI_ADMIN_LISTEN": ":11214",
		"KAI_CLUSTER_TLS_MODE": "off",
	})
	for _, port := range []string{"client", "peer", "gossip"} {
		if strings.Count(log, warning+port) != 1 || !strings.Contains(metrics, port) {
			t.Errorf("%s: %s%s", port, log, metrics)
		}
	}
	log, metrics, _ = logOfStart(t, map[string]string{
		"KAI_ADMIN_LISTEN": ":11214", "KAI_ADMIN_READ_TOKEN": "0123456789abcdef",
	})
	if strings.Contains(log, warning) || metrics != "" || !strings.Contains(log, "tokens travel in plaintext") ||
		!strings.Contains(log, "the admin port is read-only") {
		t.Errorf("with a read token: %s%s", log, metrics)
	}
}

func TestUnprotectedNodeThatSeeksPeersChangesNothing(t *testing.T) {
	data, bucket := t.TempDir(), t.TempDir()
	cfg, err := Load(map[string]string{
		"KAI_PEER_LISTEN": ":11212", "KAI_GOSSIP_LISTEN": ":11213", "KAI_DISCOVERY": "127.0.0.1:1",
		"KAI_DATA_DIR": data, "KAI_BACKUP_URL": "file://" + bucket,
	})
	if err != nil {
		t.Fatal(err)
	}
	err = Run(t.Context(), cfg, Options{
		Logger: slog.New(slog.DiscardHandler), Identified: func(Self) error { return errors.New("it started") },
	})
	if !strings.Contains(err.Error(), "KAI_CLUSTER_SECRET") {
		t.Error(err)
	}
	for _, dir := range []string{data, bucket} {
		if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
			t.Errorf("%s has %v, %v", dir, files, err)
		}
	}
}

func TestNodeDoesNotStartWithoutItsAdminCertificate(t *testing.T) {
	missing := t.TempDir() + "/missing.pem"
	_, _, err := logOfStart(t, map[string]string{"KAI_ADMIN_TLS_CERT_FILE": missing, "KAI_ADMIN_TLS_KEY_FILE": missing})
	if !strings.Contains(err.Error(), "KAI_ADMIN_TLS_CERT_FILE: cannot open") {
		t.Error(err)
	}
}

func TestWrongAdminTokensAreCounted(t *testing.T) {
	t.Parallel()
	const token = "0123456789abcdef"
	addrs, _ := runNodes(t, 1, func(int) map[string]string { return map[string]string{"KAI_ADMIN_TOKEN": token} })
	var last []byte
	for _, sent := range []string{"", "wrong", token, "wrong again", token} {
		req, _ := http.NewRequest(http.MethodGet, "http://"+addrs[3]+"/metrics", nil)
		req.Header.Set("Authorization", "Bearer "+sent)
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		last, _ = io.ReadAll(res.Body)
		res.Body.Close()
	}
	if want := "\nkai_admin_auth_failures_total 2\n"; !bytes.Contains(last, []byte(want)) {
		t.Errorf("the metrics lack %q", want)
	}
}
