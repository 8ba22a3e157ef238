package main

import (
	"bytes"
	"context"
	"io/fs"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"kai/node"
	"kai/node/internal/ops/web"
)

// machine is a root directory with the package's settings file.
type machine struct {
	executable, file string
	exported         map[string]string
	node             node.Config // of the last node that ran
}

func newMachine(t *testing.T, settings string) *machine {
	t.Helper()
	root := t.TempDir()
	m := &machine{executable: root + "/usr/bin/kai", file: root + "/etc/kai/kai.env", exported: map[string]string{}}
	if err := os.MkdirAll(filepath.Dir(m.file), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(m.file, []byte(settings), 0o600); err != nil {
		t.Fatal(err)
	}
	return m
}

// kai runs a command, and checks its exit code and a part of its output. It returns all output.
func (m *machine) kai(t *testing.T, environ map[string]string, args string, code int, want string) string {
	t.Helper()
	var out bytes.Buffer
	a := app{
		stdout: &out, stderr: &out, environ: map[string]string{"OTEL_SDK_DISABLED": "true"}, executable: m.executable,
		setenv: func(name, value string) error { m.exported[name] = value; return nil },
		run:    func(_ context.Context, c node.Config, _ node.Options) error { m.node = c; return nil },
	}
	maps.Copy(a.environ, environ)
	if got := a.main(t.Context(), strings.Fields(args)); got != code || !strings.Contains(out.String(), want) {
		t.Errorf("kai %s: exit %d, want %d and %q:\n%s", args, got, code, want, &out)
	}
	return out.String()
}

func TestCommandsReadThePackagesSettings(t *testing.T) {
	const url = "s3://my-snapshots?region=eu-central-1&prefix=kai/"
	m := newMachine(t, "KAI_BACKUP_URL="+url+"\nKAI_ZONE=from-file\nAWS_REGION=from-file\nstray\n")
	for _, want := range []string{url, "from-file", "/var/lib/kai", m.file + ": line 4 is ignored"} {
		m.kai(t, nil, "config", exitOK, want)
	}
	if want := map[string]string{"AWS_REGION": "from-file"}; !maps.Equal(m.exported, want) {
		t.Errorf("the cloud's libraries get %v, want %v", m.exported, want)
	}

	server := runDataNode(t, nil)
	m = newMachine(t, "KAI_BACKUP_URL=file://"+usedDirectory(t)+"\nKAI_LISTEN="+server["KAI_LISTEN"]+
		"\nKAI_ADMIN_LISTEN="+server["KAI_ADMIN_LISTEN"])
	m.kai(t, nil, "config", exitOK, server["KAI_LISTEN"])
	if t.Failed() {
		return // the commands would reach whatever listens on the default ports
	}
	for _, args := range []string{"backup list", "healthcheck", "set greeting hello"} {
		m.kai(t, nil, args, exitOK, "")
	}
}

func TestEnvironmentOverridesTheSettingsFile(t *testing.T) {
	const fileToken, ownToken = "the-token-of-the-file", "the-token-of-the-caller"
	m := newMachine(t, "KAI_ZONE=from-file\nAWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b\nAWS_SESSION_TOKEN=c\n"+
		"KAI_ADMIN_TOKEN_FILE="+textFile(t, fileToken))
	for _, zone := range []string{"from-caller", ""} {
		out := m.kai(t, map[string]string{"KAI_ZONE": zone, "AWS_PROFILE": "mine"}, "config", exitOK, zone)
		if strings.Contains(out, "from-file") || len(m.exported) > 0 {
			t.Errorf("the file wins, and exports %v:\n%s", m.exported, out)
		}
	}

	sent := make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/readyz" {
			sent <- r.Header.Get("Authorization")
		}
		web.Handler(source{}).ServeHTTP(w, r)
	}))
	defer server.Close()
	for variable, want := range map[string]string{
		"UNRELATED": fileToken, "KAI_ADMIN_TOKEN": ownToken, "KAI_ADMIN_READ_TOKEN": ownToken,
	} {
		m.kai(t, map[string]string{variable: ownToken}, "healthcheck --admin "+server.URL, exitOK, "")
		if len(sent) == 0 || <-sent != "Bearer "+want {
			t.Errorf("with %s, the command did not send %s", variable, want)
		}
	}
}

func TestBadSettingsFileFailsCommands(t *testing.T) {
	nowhere := map[string]string{"KAI_LISTEN": closedPort(t), "KAI_ADMIN_LISTEN": closedPort(t)}
	for settings, want := range map[string]string{
		"KAI_EXPIRATON=true":          "did you mean KAI_EXPIRATION?",
		"KAI_ADMIN_TOKEN=hunter2\xff": "line 1 is not valid UTF-8",
		"KAI_ADMIN_TOKEN=hunter2":     "KAI_ADMIN_TOKEN",

		"OTEL_EXPORTER_OTLP_ENDPOINT='collector\nKAI_ADMIN_TOKEN=hunter2": "includes the assignment",
	} {
		m := newMachine(t, settings)
		for _, args := range []string{"config", "status", "backup list", "get greeting"} {
			out := m.kai(t, nowhere, args, exitUsage, want)
			if !strings.Contains(out, m.file) || strings.Contains(out, "hunter") {
				t.Errorf("kai %s must name the file, and no secret:\n%s", args, out)
			}
		}
	}
}

func TestOnlyAnAbsentSettingsFileIsSkippedSilently(t *testing.T) {
	m := newMachine(t, "")
	if err := os.Remove(m.file); err != nil {
		t.Fatal(err)
	}
	if out := m.kai(t, nil, "config", exitOK, "./data"); strings.Contains(out, m.file) {
		t.Error(out)
	}
	if err := os.Symlink("missing", m.file); err != nil {
		t.Fatal(err)
	}
	m.kai(t, nil, "config", exitUsage, m.file)

	// Root may read any file, so this case starts from the error.
	var stderr bytes.Buffer
	denied := &fs.PathError{Op: "open", Path: m.file, Err: fs.ErrPermission}
	err := app{stderr: &stderr}.unreadableSettings(m.file, denied)
	if err != nil || !strings.Contains(stderr.String(), "sudo") {
		t.Errorf("without permission, a command must warn and continue: %v, %q", err, &stderr)
	}
}

func TestWhatIgnoresTheSettingsFile(t *testing.T) {
	m := newMachine(t, "\x00")
	for _, args := range []string{"", "node", "version", "keygen", "help status", "status --help", "completion bash"} {
		m.kai(t, nil, args, exitOK, "")
	}
	if m.node.DataDir != "./data" {
		t.Errorf("a node that was started by hand uses %s", m.node.DataDir)
	}
	for _, args := range [][]string{{"demo"}, {"demo", "node"}} {
		if cmd, _, err := (app{}).root().Find(args); err != nil || readsSettingsFile(cmd) {
			t.Errorf("kai %s reads the file (%v)", args, err)
		}
	}
	root := strings.TrimSuffix(m.executable, "/usr/bin/kai")
	for _, m.executable = range []string{"", root + "/kai", root + "/bin/kai", root + "/usr/local/bin/kai"} {
		m.kai(t, nil, "config", exitOK, "./data")
	}
}
