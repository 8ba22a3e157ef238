package users

import (
	"strings"
	"testing"
)

func mustParse(t *testing.T, text string) *Table {
	t.Helper()
	table, err := Parse([]byte(text))
	if err != nil {
		t.Fatalf("%q: %v", text, err)
	}
	return table
}

func TestPasswordsAreLiteral(t *testing.T) {
	for _, password := range []string{"a:b", " a b ", "a # b", `"a"`, "a read-only", "prefix app a:", "p\xe4ss"} {
		for _, form := range []string{"app:%", "app:%\n", "\ufeffapp:%\r\n", "# users: two\n\nb:c\rapp:%\r"} {
			table := mustParse(t, strings.Replace(form, "%", password, 1))
			if l, ok, _ := table.Check(t.Context(), []byte("app"), []byte(password)); !ok || l.User.Restricted() {
				t.Errorf("%q in %q: accepted %t", password, form, ok)
			}
			if _, ok, _ := table.Check(t.Context(), []byte("app"), []byte(password[1:])); ok {
				t.Errorf("a part of %q is accepted", password)
			}
		}
	}
	if _, ok, _ := mustParse(t, "a:b c").Check(t.Context(), []byte("a b"), []byte("c")); ok {
		t.Error("a part of the password is accepted in the name")
	}
}

func TestRules(t *testing.T) {
	table := mustParse(t, "prefix app a:\napp:1\napp:2\n\tprefix  app\t\"b *\\x00\" \nread-only app\nother:3\n")
	for _, password := range []string{"1", "2"} {
		l, ok, _ := table.Check(t.Context(), []byte("app"), []byte(password))
		if !ok || !l.User.ReadOnly {
			t.Fatalf("password %s: %+v", password, l.User)
		}
		covered := map[string]bool{"a:": true, "a:1": true, "b *\x00.": true, "a": false, "A:": false, "b": false}
		for key, want := range covered {
			if l.User.Covers([]byte(key)) != want {
				t.Errorf("%q is covered: %t", key, !want)
			}
		}
	}
	if table.byName["other"].Restricted() {
		t.Error("a rule applies to another user")
	}
}

func TestReadsRule(t *testing.T) {
	const entries = "app:1\nbank:2\nreads:nearest\n" // the last is a user, as it was before the rule existed
	plain := mustParse(t, entries)
	table := mustParse(t, "reads\tapp  nearest \r\n"+entries+"reads bank quorum\nreads app nearest\n")
	for name, want := range map[string]string{"app": ReadsNearest, "bank": ReadsQuorum, "reads": ""} {
		if u := table.byName[name]; u.Reads != want || u.Restricted() {
			t.Errorf("%s: %+v", name, u)
		}
	}
	if !table.ReadsNearest() || plain.ReadsNearest() || table.Digest().Equal(plain.Digest()) {
		t.Error("the rules make no difference to the table")
	}
	if _, err := Parse([]byte(entries + "reads app nearest\nreads app quorum")); err == nil {
		t.Error("contradicting rules are accepted")
	}
}

func TestErrorsRule(t *testing.T) {
	const entries = "php:1\njava:2\nerrors:close\n" // the last is a user, as it was before the rule existed
	table := mustParse(t, "errors\tphp  close \r\n"+entries+"errors java reply\nerrors php close\n")
	for name, want := range map[string][2]bool{"php": {true, true}, "java": {false, false}, "errors": {false, true}} {
		u := table.byName[name]
		if got := [2]bool{u.ClosesOnError(false), u.ClosesOnError(true)}; got != want || u.Restricted() {
			t.Errorf("%s closes by default and otherwise: %v, want %v", name, got, want)
		}
	}
	closes, replies := mustParse(t, entries+"errors php close"), mustParse(t, entries+"errors php reply")
	if closes.Digest().Equal(replies.Digest()) || replies.Digest().Equal(mustParse(t, entries).Digest()) {
		t.Error("the rule makes no difference to the digest")
	}
	if _, err := Parse([]byte(entries + "errors php close\nerrors php reply")); err == nil {
		t.Error("contradicting rules are accepted")
	}
}

func TestUserNamedReadonly(t *testing.T) {
	if _, ok, _ := mustParse(t, "app:1\nreadonly:app2\n").Check(t.Context(), []byte("readonly"), []byte("app2")); !ok {
		t.Error("the user is not accepted")
	}
}

func TestMistakesFailClosed(t *testing.T) {
	for _, line := range []string{
		"readonly app", "read-only", "read-only ap", "read-only app, other", "read-only app # note", "Read-Only app",
		"read-only: app", "read-only:app", "app:read-only", "app read-only", "app", "prefix:app:a", "prefx app a:",
		"prefix app", `prefix app ""`, "prefix app a: b:", "prefix app a:,b:", "prefix app a:*", `prefix app "a`,
		"prefix app 'a'", "prefix a: app", "prefix app " + strings.Repeat("a", 251), "prefix\u00a0app\u00a0a:b",
		"readonly:app", "READ_ONLY:ap,other", "readonly: ap", "read-only:ap", "app:readonly",
		"reads app", "reads app near", "reads nearest", "reads ap nearest", "reads app nearest # note",
		"errors app", "errors app closed", "errors close", "errors ap close", "errors app close # note",
		"#old:hunter2", " new:hunter2", "new :hunter2", "new hunter2", "new:", ":hunter2",
		"new:hunter2" + strings.Repeat("x", MaxCredential),
	} {
		_, err := Parse([]byte("app:hunter2\r\nother:hunter2\r\n" + line))
		if err == nil || !strings.HasPrefix(err.Error(), "line 3 ") || strings.Contains(err.Error(), "hunter") {
			t.Errorf("%.40q: %v", line, err)
		}
	}
	for _, text := range []string{"", "\n# nobody\n", "\xff\xfea\x00:\x00b\x00"} {
		if _, err := Parse([]byte(text)); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

// FuzzParse checks that no other line can lift a user's restrictions.
func FuzzParse(f *testing.F) {
	for _, seed := range []string{"app:2", "prefix app \"b\\n\"", "# a: b\rc:d"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, more string) {
		table, err := Parse([]byte("app:1\n" + more + "\nread-only app\nprefix app a"))
		if err != nil {
			return
		}
		l, ok, _ := table.Check(t.Context(), []byte("app"), []byte("1"))
		if !ok || !l.User.ReadOnly || l.User.Covers(nil) {
			t.Errorf("accepted %t: %+v", ok, l.User)
		}
	})
}
