package users

import (
	"fmt"
	"regexp"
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
		"app:Zq1xk4mVtJ0c\u200b": "invisible", "prefix app a:\u00a0": "invisible", "# a\u00a0note": "",
		"app:Zq1xk4mVtJ0c\r": "", "app:rockets are ready": "", "read-only app ": "",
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

func TestLinesThatRanTogetherAreReported(t *testing.T) {
	const secret = "Zq1xk4mVtJ0c"
	hash := strings.TrimSpace(hashed(t, "new", "right"))
	warnings := map[string]string{
		"app:" + secret + hash: "password hash", "# a note" + hash: "password hash",
		"app:" + generated + "new:" + secret: "after a generated password",
		"limit app storage 10":               "10 bytes", "limit app storage 512KiB": "524288 bytes",
		"limit app requests 5": "5 per second", "limit app connections 1": "one connection",
		`app:"` + secret + `"`: "quotes",

		"limit app storage 1MiB": "", "limit app requests 10": "", "limit app connections 2": "",
		"# " + hash: "", "#" + hash: "", "# old: " + hash: "", "app:" + generated: "",
		"app:Zq1x#k4mVt": "", "app:the sky has no limit at all": "", "app:Zq1xk4mVtro": "", "prefix app a#b": "",
		"app:the expiry is far away": "", "limit app expiry 7d": "",
	}
	rules := []string{
		"read-only app", "prefix app a:", "reads app quorum", "errors app close", "limit reporting storage 1GB",
	}
	for _, form := range regexp.MustCompile(`limit USER ([^"]+)`).FindAllStringSubmatch(limitForms, -1) {
		rules = append(rules, "limit app "+form[1])
		warnings["app:"+secret+" "+form[1]] = "a rule"
	}
	for _, rule := range rules {
		warnings["app:"+secret+rule], warnings["app:"+secret+" "+rule] = "a rule", "a rule"
		warnings["# a note"+rule] = "a rule"
		warnings["# "+rule], warnings["#"+rule], warnings["# was: "+rule] = "", "", ""
	}
	for _, suffix := range []string{" read-only", ":ro", ",readonly", " prefix=a:", " limit connections 5"} {
		warnings["app:"+secret+suffix] = "a rule"
	}
	for _, comment := range []string{" # note", "# note", "\t#note", " // note", " ; note"} {
		warnings["app:"+secret+comment], warnings["app:"+generated+comment] = "a comment", "a comment"
	}
	for line, want := range warnings {
		got := parsed(t, twoUsers+line).Warnings()
		if want == "" && len(got) > 0 ||
			want != "" && (len(got) != 1 || got[0].Line != 3 || !strings.Contains(got[0].Problem, want)) {
			t.Errorf("%q: %+v, want %q", line, got, want)
		}
		if text := fmt.Sprint(got); strings.Contains(text, secret[:4]) || strings.Contains(text, generated[:4]) {
			t.Errorf("%q is quoted: %s", line, text)
		}
	}
}

func TestErrorsNameTheirCause(t *testing.T) {
	hash := strings.TrimSpace(hashed(t, "new", "right"))
	for text, want := range map[string]string{
		"read-only new\nother:Zq1xk4mVtJ0c" + hash: "line 4 has a password hash",
		"read-only app # note":                     "comment", "limit app storage 1GB#note": "comment",
		"prefix app a: # note": "comment", `prefix app "a #" # note`: "comment", hash + " # note": "comment",
		"read-only\u00a0app": "invisible", "\x1b[32mread-only app\x1b[0m": "invisible",
		"limit app storage 1,5GB": "comma", "limit app storage 10GBB": "unit", "limit app requests 5k": "whole number",
	} {
		_, err := Parse([]byte(twoUsers + text))
		if err == nil || !strings.HasPrefix(err.Error(), "line 3 ") || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
	parsed(t, twoUsers+`prefix app "a # b"`+"\n"+`prefix app "a\" #"`+"\nprefix app #\n")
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
