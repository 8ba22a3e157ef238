package grouptest

import (
	"os"
	"strings"
	"testing"
)

func TestRender(t *testing.T) {
	variables := map[string]any{"n": 55, "empty": "", "m": map[string]string{"b": "2", "a": "1"}}
	for template, want := range map[string]string{
		"${n + 10} ${ceil(n / 10)} $${n} %%{code} $n":                      "65 6 ${n} %{code} $n",
		"%{ for k in sort(keys(m)) ~}\n ${k}=${m[k]}\n%{ endfor ~}\nend":   " a=1\n b=2\nend",
		`%{ if empty != "" }${m["c"]}%{ else }no%{ endif }`:                "no",
		`%{ if !contains(keys(m), "c") && n == 55 }yes%{ else }%{ endif }`: "yes",
	} {
		if got, err := Render(template, variables); got != want || err != nil {
			t.Errorf("%q gives %q (%v), want %q", template, got, err, want)
		}
	}
	for _, template := range []string{"${other}", "${upper(empty)}", "${n ? 1 : 2}", "%{ if n == 1 }", "%{ endif }"} {
		if got, err := Render(template, variables); err == nil {
			t.Errorf("%q is accepted as %q", template, got)
		}
	}
}

func TestModuleIsRenderedAndConfined(t *testing.T) {
	template, err := os.ReadFile("../../../../terraform/aws/user-data.sh.tftpl")
	if err != nil {
		t.Fatal(err)
	}
	script, err := Render(string(template), Variables(nil))
	if err != nil {
		t.Fatal(err)
	}
	script, err = confine(script, "http://127.0.0.1:1", "ROOT", "/own")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"/etc/", "/var/", "/usr/", "/dev/sdf"} {
		if all, moved := strings.Count(script, path), strings.Count(script, "ROOT"+path); all == 0 || moved != all {
			t.Errorf("%d of %d paths with %s are in the instance:\n%s", moved, all, path, script)
		}
	}
}

// TestConfine only rewrites text. None of these scripts is run.
func TestConfine(t *testing.T) {
	const refused = ""
	for script, want := range map[string]string{
		"url=http://169.254.169.254/latest":   "url=MOCK/latest",
		"/usr/bin/x /etc/a:/etc/b >>/var/c":   "ROOT/usr/bin/x ROOT/etc/a:ROOT/etc/b >>ROOT/var/c",
		"x=-/etc /dev/sda":                    "x=-ROOT/etc ROOT/dev/sda",
		"/bin/bash /var/own/users >/dev/null": "/bin/bash /var/own/users >/dev/null",
		"host=169.254.169.254":                refused,
		"url=https://169.254.169.254":         refused,
		"url=http://[FD00:EC2::254]":          refused,
		"file=/var/own/../../etc/fstab":       refused,
	} {
		if got, err := confine(script, "MOCK", "ROOT", "/var/own"); got != want || (err != nil) != (want == refused) {
			t.Errorf("%q becomes %q (%v), want %q", script, got, err, want)
		}
	}
}
