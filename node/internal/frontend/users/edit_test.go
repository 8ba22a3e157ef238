package users

import (
	"strings"
	"testing"

	"kai/node/internal/base/secure"
)

func TestSetPassword(t *testing.T) {
	line, old := strings.TrimSpace(hashed(t, "app", "new")), hashed(t, "app", "old")
	for name, c := range map[string]struct {
		text, want string // % stands for the new line
		keep       bool
	}{
		"empty":            {"", "%\n", false},
		"no final newline": {"a:1", "a:1\n%\n", false},
		"after a comment":  {"a:1\n# note", "a:1\n# note\n%\n", false},
		"CRLF":             {"\ufeffa:1\r\napp:2\r\n\r\nb:3", "\ufeffa:1\r\n%\r\n\r\nb:3\r\n", false},
		"CR":               {"app:2\rb:3\r", "%\rb:3\r", false},
		"byte order mark":  {"\ufeffapp:2\n", "%\n", false},
		"not UTF-8":        {"a:p\xe4ss\xff\n", "a:p\xe4ss\xff\n%\n", false},
		"every password":   {"app:1\nread-only app\n " + old + "app:2", "%\nread-only app\n", false},
		"similar names":    {"app2:1\nApp:2\n# app:3\nhashed:app\n", "app2:1\nApp:2\n# app:3\nhashed:app\n%\n", false},
		"rules come first": {"read-only app\n", "read-only app\n%\n", false},
		"keep":             {old + "b:1\napp:2", old + "%\nb:1\napp:2\n", true},
	} {
		e, err := SetPassword([]byte(c.text), line, c.keep)
		if want := strings.Replace(c.want, "%", line, 1); err != nil || string(e.Text) != want {
			t.Errorf("%s: got %q and %v, want %q", name, e.Text, err, want)
		} else if !accepts(t, e.Table, "app", "new") || accepts(t, e.Table, "app", "old") != c.keep {
			t.Errorf("%s: the wrong passwords are accepted", name)
		}
	}
}

func TestSetPasswordRefusesDoubtfulFiles(t *testing.T) {
	line := strings.TrimSpace(hashed(t, "app", "new"))
	for text, want := range map[string]string{
		"app:1\napp:2\nread-only nobody\n":                 "line 3 ",
		"app:1\napp:read-only\n":                           "line 2 ",
		"b:1\napp:hunter2read-only b\n":                    "line 2 ",
		"app:hunter2" + hashed(t, "other", "1"):            "line 1 ",
		"\xff\xfea\x00:\x00b\x00":                          "UTF-16",
		"# " + strings.Repeat("x", secure.MaxFileBytes-10): "exceed",
	} {
		_, err := SetPassword([]byte(text), line, false)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter") {
			t.Errorf("%.40q: %v, want %q", text, err, want)
		}
	}
}
