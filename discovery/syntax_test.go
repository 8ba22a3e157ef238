package discovery

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func writeFile(t *testing.T, name, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func findsAAndB(t *testing.T, spec string) {
	t.Helper()
	got, err := peers(t, spec, zone{hosts: map[string][]string{"a": {"10.0.0.1"}, "b": {"fd00::2"}}})
	if err != nil || got != "10.0.0.1:11213 [fd00::2]:11213" {
		t.Errorf("%q: %q, %v", spec, got, err)
	}
}

func TestTypedHostLists(t *testing.T) {
	for _, spec := range []string{
		"a,b", "a b", "a;b", "a , b,", "a:11213, b:11213\r", "static:a:11213, b:11213", "STATIC:a,b", "static: a, b",
		"10.0.0.1,[fd00::2]", `["a:11213", "[fd00::2]:11213"]`, `static:"a, b"`, "dns:a, DNS:b", "a\r\nb",
	} {
		findsAAndB(t, spec)
	}
}

func TestTypedCloudOptions(t *testing.T) {
	f, err := Parse("AWS: asg=kai, region=r port=7")
	if err != nil {
		t.Fatal(err)
	}
	if e := f.(many)[0].(*ec2); e.value != "kai" || e.region != "r" || e.port != 7 {
		t.Errorf("%+v", e)
	}
}

func TestSeedFileForms(t *testing.T) {
	for name, content := range map[string]string{
		"BOM": "\ufeffa:11213\nb:11213\n", "CRLF": "a\r\nb\r\n", "CR": "# seeds\ra # first\rb\r", "one line": "a, b",
		"UTF-16": "\xff\xfea\x00\r\x00\n\x00b\x00", "YAML": "- \"a\"\n- b", "JSON": `["a","b"]`,
		"concatenated": "\ufeffa\n\ufeffb\n", "Latin-1 comment": "a # Z\xfcrich\nb",
	} {
		t.Run(name, func(t *testing.T) { findsAAndB(t, "file:"+writeFile(t, "seeds", content)) })
	}
}

func TestSeedFilePaths(t *testing.T) {
	path := writeFile(t, "my seeds", "a\nb")
	t.Setenv("HOME", filepath.Dir(path))
	for _, spec := range []string{
		path, "file:" + path, "file://" + path, `file:"` + path + `"`, "file://" + strings.ReplaceAll(path, " ", "%20"),
		"file:~/my seeds\r", "file:" + path + " static:a", "file:" + writeFile(t, "literal%20name", "a\nb"),
	} {
		findsAAndB(t, spec)
	}
}
