package users

import (
	"strings"
	"testing"
)

const twoUsers = "app:J0cZq1xk4mVt\nreporting:b7Wn2eLs9aQd\n"

func parsed(t *testing.T, text string) *Table {
	t.Helper()
	table, err := Parse([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return table
}

func TestWarnings(t *testing.T) {
	for line, want := range map[string]string{
		"reporting:ro": "like a mistyped rule", "ro:reporting": "like a mistyped rule",
		"app:read only": "like a mistyped rule", "app:prefix=session:": "like a mistyped rule",
		"prefixes:reporting order:": "like a mistyped rule", "app:a": "very short",
		"app:$(kai keygen)": "not expanded", "app:/run/secrets/app": "path",
		"app:Zq1xk4mVtJ0c ": "white space", "app:\tZq1xk4mVtJ0c": "white space",
		"app:Zq1xk4mVtJ0c\u00a0": "white space",
		"app:Zq1xk4mVtJ0c\r":     "", "app:rockets are ready": "", "read-only app ": "",
	} {
		got := parsed(t, twoUsers+line+"\n").Warnings()
		if want == "" && len(got) > 0 ||
			want != "" && (len(got) != 1 || got[0].Line != 3 || !strings.Contains(got[0].Problem, want)) {
			t.Errorf("%q: %+v, want %q", line, got, want)
		}
	}
	if got := parsed(t, strings.Repeat("app:a\n", 100)).Warnings(); len(got) != maxWarnings {
		t.Errorf("%d warnings", len(got))
	}
}

func TestDigestCoversRightsButNotLayout(t *testing.T) {
	const rules = "prefix app a\nprefix app b\n"
	want := parsed(t, twoUsers+rules).Digest()
	for text, same := range map[string]bool{
		"# comment\r\nprefix app \"b\"\r\nreporting:b7Wn2eLs9aQd\r\n" + twoUsers + rules: true,

		twoUsers: false, twoUsers + "prefix app ab\n": false, twoUsers + rules + "read-only app\n": false,
		twoUsers + rules + "app:another-one\n": false, twoUsers + "prefix reporting a\nprefix reporting b\n": false,
	} {
		if parsed(t, text).Digest().Equal(want) != same {
			t.Errorf("%q: the same digest: %t", text, !same)
		}
	}
}
