package config

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const testKey, testKeyBytes = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=", "0123456789abcdef0123456789abcdef"

func load(t *testing.T, variable, value string) Config {
	t.Helper()
	c, err := Load(map[string]string{variable: value, "HOME": "/home/example"})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func setting(c Config, variable string) Setting {
	return c.Settings()[slices.Index(variables(), variable)]
}

func write(t *testing.T, path, content string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestTypedForms(t *testing.T) {
	for _, c := range []struct{ variable, want, forms string }{
		{"KAI_CACHE_BYTES", "256MiB", "256M|256m|256Mi|256 MiB|256mib|0.25g|268,435,456|0268435456"},
		{"KAI_CACHE_BYTES", "250000KiB", "256MB|256mb|256Mb"},
		{"KAI_CACHE_BYTES", "1536MiB", "1.5GiB"},
		{"KAI_TRANSFER_RATE", "32MiB", "32MiB/s|32M/s|32 MiBps|32mib/sec"},
		{"KAI_EXPIRATION", "true", "yes|on|ON|Y|TRUE|1|t|enabled"},
		{"KAI_EXPIRATION", "false", "no|off|0|F"},
		{"KAI_BACKUP_INTERVAL", "24h0m0s", "1d|1D|1 day|24H|24 hours|23h 60min|23H60M|0.5d12h"},
		{"KAI_BACKUP_INTERVAL", "336h0m0s", "2w"},
		{"KAI_REQUEST_TIMEOUT", "500ms", "500 ms|500MS|.5 seconds"},
		{"KAI_LOG_LEVEL", "warn", "warning|WARN"},
		{"KAI_LISTEN", "127.0.0.1:11311", "11311|LOCALHOST:11311|tcp://127.0.0.1:11311"},
		{"KAI_ADMIN_LISTEN", "0.0.0.0:11214", "0.0.0.0|*|*:11214|:11214"},
		{"KAI_LISTEN", "[::1]:11211", "::1|[::1]|[::1]:11211"},
		{"KAI_LISTEN", "[fe80::1%eth0]:1", "[fe80::1%eth0]:1"},
		{"KAI_ADVERTISE", "fd00::7", "[fd00::7]"},
		{"KAI_MAX_CONNECTIONS", "10000", "10,000|10_000|+10000|010000"},
		{"KAI_TRACE_RATIO", "0.01", "1%|1e-2"},
		{"KAI_QUORUM", "5:3:3", "5,3,3|5, 3, 3|5/3/3"},
		{"KAI_BACKUP_URL", "file:///home/example/b", "/home/example/b|~/b|file://~/b|$HOME/b|file:///home/example/b "},
		{"KAI_BACKUP_URL", "s3://b?region=r&prefix=x/y/", "s3://b/x/y?region=r|S3://b/x/y/?region=r"},
	} {
		for form := range strings.SplitSeq(c.forms, "|") {
			if got := setting(load(t, c.variable, form), c.variable).Value; got != c.want {
				t.Errorf("%s=%q means %s, want %s", c.variable, form, got, c.want)
			}
		}
	}
}

func TestEnvFileResidueInEveryVariable(t *testing.T) {
	for _, s := range load(t, "KAI_DISCOVERY", "a:1, b:2").Settings() {
		for _, form := range []string{`"%s"`, "'%s'", "%s\r", " %s ", "\"%s\"\r\n", "\ufeff%s\u00a0", "“%s”"} {
			value := fmt.Sprintf(form, s.Value)
			if got := setting(load(t, s.Name, value), s.Name).Value; got != s.Value {
				t.Errorf("%s=%q means %q", s.Name, value, got)
			}
		}
	}
}

func TestWarnings(t *testing.T) {
	for _, c := range []struct{ variable, value, want string }{
		{"KAI_CACHE_BYTES", "256", "256MiB"}, {"KAI_CACHE_BYTES", "256B", "[]"}, {"KAI_CACHE_BYTES", "0", "[]"},
		{"KAI_MAX_VALUE_BYTES", "2", "2 bytes"}, {"KAI_LISTEN", "11311", "local connections"},
		{"\ufeffKAI_DATA_DIR", "d", "byte order mark"}, {"KAI_DATA_DIR", "my data/it's", "[]"},
	} {
		if got := fmt.Sprint(load(t, c.variable, c.value).Warnings()); !strings.Contains(got, c.want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

// A node never starts empty because its path has come to mean another directory.
func TestDataAtTheLiteralPathMustBeMoved(t *testing.T) {
	home := filepath.Join(t.TempDir(), "home")
	for literal, path := range map[string]string{
		`"d"`: "d", "'d'": "d", "d\r": "d", "d ": "d", " d": "d", `""`: "./data",
		"~/d": home + "/d", "~": home, "\"${HOME}/d\"\r": home + "/d",
	} {
		t.Chdir(t.TempDir())
		environ := map[string]string{"KAI_DATA_DIR": literal, "HOME": home}
		resolves := func() {
			if c, err := Load(environ); err != nil || c.DataDir != path || len(c.Warnings()) != 1 {
				t.Errorf("%q: %q, %v, %v", literal, c.DataDir, c.Warnings(), err)
			}
		}
		if err := os.RemoveAll(home); err != nil {
			t.Fatal(err)
		}
		if path == "d" { // the other targets lack even their parents
			if err := os.Mkdir(path, 0o700); err != nil {
				t.Fatal(err)
			}
		}
		write(t, filepath.Join(literal, "unrelated"), "")
		resolves()

		write(t, filepath.Join(literal, "node.json"), "{}")
		_, err := Load(environ)
		_, command, found := strings.Cut(fmt.Sprint(err), "move the data: ")
		if !found {
			t.Fatalf("%q holds a node: %v", literal, err)
		}
		if out, err := exec.CommandContext(t.Context(), "sh", "-c", command).CombinedOutput(); err != nil {
			t.Fatalf("%q: %v: %s", command, err, out)
		}
		if resolves(); !exists(filepath.Join(path, "node.json")) {
			t.Errorf("%q has left %q empty", command, path)
		}
	}
}

func TestNoAdviceAboutAPathLosesData(t *testing.T) {
	t.Chdir(t.TempDir())
	write(t, "~/key", testKey)
	write(t, "home/key", "another key")
	_, err := Load(map[string]string{"KAI_BACKUP_KEY_FILE": "~/key", "HOME": "home"})
	if text := fmt.Sprint(err); !strings.Contains(text, "both hold data") || strings.Contains(text, "mv ") {
		t.Errorf("with two keys: %v", err)
	}
	write(t, "~no-such-user/node.json", "{}")
	_, err = Load(map[string]string{"KAI_DATA_DIR": "~no-such-user"})
	if !strings.Contains(fmt.Sprint(err), `/~no-such-user"; set that path`) {
		t.Errorf("with data below an unknown home: %v", err)
	}
}

func TestLiteralPathMayBeALinkToTheData(t *testing.T) {
	t.Chdir(t.TempDir())
	write(t, "d/node.json", "{}")
	if err := os.Symlink("d", "d "); err != nil {
		t.Fatal(err)
	}
	if got := load(t, "KAI_DATA_DIR", "d ").DataDir; got != "d" {
		t.Errorf("%q", got)
	}
}

func TestShellSyntaxInAPathIsRealOnlyIfItHoldsANode(t *testing.T) {
	for _, literal := range []string{"d # data", `"d`, "$UNSET"} {
		t.Chdir(t.TempDir())
		write(t, "d/node.json", "{}")
		write(t, filepath.Join(literal, "unrelated"), "")
		if _, err := Load(map[string]string{"KAI_DATA_DIR": literal}); !strings.Contains(fmt.Sprint(err), "ambiguous") {
			t.Errorf("%q beside a node's directory: %v", literal, err)
		}
		write(t, filepath.Join(literal, "node.json"), "{}")
		if got := load(t, "KAI_DATA_DIR", literal).DataDir; got != literal {
			t.Errorf("%q became %q", literal, got)
		}
	}
}

func TestQuotedDataDirKeepsItsHashSign(t *testing.T) {
	t.Chdir(t.TempDir())
	write(t, "kai/node.json", "{}")
	write(t, "kai #2/node.json", "{}")
	if got := load(t, "KAI_DATA_DIR", `"kai #2"`).DataDir; got != "kai #2" {
		t.Errorf("selected the directory of another node: %q", got)
	}
}

func TestBucketAtTheLiteralPathMustBeMoved(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "bucket ")
	write(t, dir+"/clusters/kai", "")
	_, err := Load(map[string]string{"KAI_BACKUP_URL": "file://" + dir})
	if !strings.Contains(fmt.Sprint(err), "move the data") {
		t.Errorf("got %v", err)
	}
}

func TestSecretFileInUTF16(t *testing.T) {
	path := filepath.Join(t.TempDir(), "key")
	write(t, path, "\xff\xfe"+strings.Join(strings.Split(testKey+"\r\n", ""), "\x00")+"\x00")
	if got := load(t, "KAI_BACKUP_KEY_FILE", path).BackupKey.Bytes(); string(got) != testKeyBytes {
		t.Errorf("got %q", got)
	}
}

func TestSecretFiles(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, text := range []string{testKey, testKey + "\n", "\ufeff\"" + testKey + "\"\r\n"} {
		write(t, "key", text)
		file, env := load(t, "KAI_BACKUP_KEY_FILE", "'key'\r"), load(t, "KAI_BACKUP_KEY", text)
		if string(file.BackupKey.Bytes()) != testKeyBytes || string(env.BackupKey.Bytes()) != testKeyBytes ||
			setting(file, "KAI_BACKUP_KEY").Source != "file" {
			t.Errorf("%q was misread", text)
		}
	}
	write(t, "key", "# new\n"+testKey+"\n\nMDEyMzQ1Njc4OWFiY2RlZg==\n")
	if keys := load(t, "KAI_GOSSIP_KEY_FILE", "key").GossipKey; len(keys) != 2 || string(keys[0].raw) != testKeyBytes {
		t.Errorf("%d keys", len(keys))
	}
}

func TestBadSecretFiles(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, field := range fields {
		if !isSecret(field) {
			continue
		}
		variable := field.Tag.Get("env")
		for _, c := range []struct{ path, content, direct, want string }{
			{"key", "\n", "", "empty"}, {"key", "\xff\x00", "", "binary"}, {"key", "MDEy!", "", "not base64"},
			{"key", "MDEy", "", "3 bytes"}, {"key", "==", "", "0 bytes"}, {"key", testKey, testKey, "also set"},
			{"key", strings.Repeat("MDEy", 2000), "", "larger"}, {".", "", "", "directory"}, {testKey, "", "", "no such"},
		} {
			if isTokens(field) && (strings.HasSuffix(c.want, " bytes") || c.want == "not base64") {
				c.want = "has only"
			}
			write(t, "key", c.content)
			_, err := Load(map[string]string{variable + "_FILE": c.path, variable: c.direct})
			if text := fmt.Sprint(err); !strings.Contains(text, variable+"_FILE") || !strings.Contains(text, c.want) ||
				strings.Contains(text, "MDEy") {
				t.Errorf("%s, want %q: %v", variable, c.want, err)
			}
		}
	}
}
