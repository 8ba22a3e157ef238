package users

import (
	"context"
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func hashed(t *testing.T, name, password string) string {
	t.Helper()
	line, err := HashedLine(name, password, fastIterations+1) // the cheapest slow hash
	if err != nil {
		t.Fatal(err)
	}
	return line + "\n"
}

func accepts(t *testing.T, table *Table, name, password string) bool {
	t.Helper()
	_, ok, err := table.Check(t.Context(), []byte(name), []byte(password))
	if err != nil {
		t.Error(err)
	}
	return ok
}

func TestHashedPasswords(t *testing.T) {
	line := hashed(t, "app", "a: b")
	if isEntry(line) || strings.Contains(line, "a: b") || line == hashed(t, "app", "a: b") {
		t.Errorf("%q is a password for earlier releases, or has no salt", line)
	}
	table := mustParse(t, "read-only app\n"+line+hashed(t, "app", "next")+"app:plain\nhashed:user\n"+
		strings.Replace(line, "app", "renamed", 1))
	for range 2 { // before and after the hashes have been verified
		for _, wrong := range []string{"", "a: ", "a: b\x00", strings.Fields(line)[2]} {
			if accepts(t, table, "app", wrong) {
				t.Errorf("%q is accepted", wrong)
			}
		}
		for _, password := range []string{"next", "a: b", "plain"} {
			if l, ok, _ := table.Check(t.Context(), []byte("app"), []byte(password)); !ok || !l.User.ReadOnly {
				t.Errorf("%q: accepted %t as %+v", password, ok, l.User)
			}
		}
		if accepts(t, table, "renamed", "a: b") || accepts(t, table, "app a:", "b") ||
			!accepts(t, table, "hashed", "user") {
			t.Error("a password is not bound to its user")
		}
	}
}

// The key was derived with Python's hashlib.pbkdf2_hmac("sha256", sha256(b"app secret").digest(), salt, 1000).
func TestHashFormatIsStable(t *testing.T) {
	table := mustParse(t, "hashed app pbkdf2-sha256:1000:000102030405060708090a0b0c0d0e0f:"+
		"698b28d8ae115f4846475d2a4690cea6a02b6c971459d1d3708ce1c6d6e0b841")
	if !accepts(t, table, "app", "secret") {
		t.Error("the password is refused")
	}
}

func TestRepeatedLoginsDeriveOneKey(t *testing.T) {
	text := hashed(t, "app", "right")
	table := mustParse(t, text)
	for i, password := range []string{"wrong", "right"} {
		var logins sync.WaitGroup
		for range 50 {
			logins.Go(func() {
				if accepts(t, table, "app", password) != (password == "right") {
					t.Errorf("wrong verdict on %q", password)
				}
			})
		}
		logins.Wait()
		if n := table.cores.derived.Load(); n != int64(i+1) {
			t.Errorf("%d keys were derived after the logins with %q", n, password)
		}
	}
	reloaded := mustParse(t, text+"limit app requests 5\n")
	reloaded.Inherit(table)
	if !accepts(t, reloaded, "app", "right") || accepts(t, reloaded, "app", "guess") ||
		accepts(t, reloaded, "nobody", "right") || reloaded.cores.derived.Load() != 2 {
		t.Errorf("after a reload, %d keys were derived in all", reloaded.cores.derived.Load())
	}
}

func TestGuessesAreBounded(t *testing.T) {
	table := mustParse(t, hashed(t, "app", "right")+hashed(t, "known", "right"))
	for i := range 3 * maxRejected {
		accepts(t, table, "app", fmt.Sprint(i))
	}
	if n := len(table.byName["app"].rejected); n != maxRejected {
		t.Errorf("%d wrong passwords are remembered", n)
	}
	accepts(t, table, "known", "right")
	table.cores.all.TryAcquire(coresForHashes())
	ctx, cancel := context.WithCancel(t.Context())
	go cancel()
	if _, ok, err := table.Check(ctx, []byte("app"), []byte("right")); ok || err == nil {
		t.Errorf("while another key is derived: %t, %v", ok, err)
	}
	if !accepts(t, table, "known", "right") {
		t.Error("a verified password is refused while another key is derived")
	}
}

func TestWrongPasswordsShareOneCore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := mustParse(t, hashed(t, "guessed", "right")+hashed(t, "app", "right"))
		accepts(t, table, "guessed", "1")
		table.cores.retries.TryAcquire(1)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, _, err := table.Check(ctx, []byte("guessed"), []byte("2")); err == nil {
			t.Error("a second guess is checked beside another")
		}
		if !accepts(t, table, "app", "right") {
			t.Error("a first login is refused")
		}
	})
}

const generated = "mJ3v0Yq8+Zr1uXc5/Tn7bKe2WgHs9LdA4oPiC6fRxUE="

func TestFastHashWaitsForNoSlowOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var text string
		for _, name := range []string{"app", "rotating"} {
			line, err := FastHashedLine(name, generated)
			if err != nil {
				t.Fatal(err)
			}
			text += line + "\n"
		}
		table := mustParse(t, hashed(t, "rotating", "old")+text)
		table.cores.all.TryAcquire(coresForHashes()) // a wait would be a deadlock
		if accepts(t, table, "app", "wrong") || !accepts(t, table, "app", generated) ||
			accepts(t, table, "app", "wrong") || !accepts(t, table, "rotating", generated) {
			t.Error("wrong verdict")
		}
	})
}

func TestFastHashNeedsAGeneratedPassword(t *testing.T) {
	encode := func(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }
	for _, password := range []string{
		"", "hunter2", "secret-of-application-17", generated[:24], generated + " ", generated + generated,
		"CorrectHorseBatteryStapleCorrectHorseBattery", "thequickbrownfoxjumpsoverthelazydogandrests=",
		encode("The quick brown fox jumps over a"), encode(strings.Repeat("\xde\xad\xbe\xef", 8)),
		encode(string(make([]byte, 32))), strings.Repeat("0123456789abcdef", 4),
	} {
		if line, err := FastHashedLine("app", password); err == nil {
			t.Errorf("%q gets the line %q", password, line)
		}
	}
	source, secret := rand.NewChaCha8([32]byte{}), make([]byte, 32)
	for range 10_000 {
		_, _ = source.Read(secret)
		if password := encode(string(secret)); !Generated(password) {
			t.Errorf("%q is refused", password)
		}
	}
}

func TestLoginOutlivesTheHashingOfItsPassword(t *testing.T) {
	l, _, _ := mustParse(t, "app:right").Check(t.Context(), []byte("app"), []byte("right"))
	if _, ok := mustParse(t, hashed(t, "app", "right")).Renew(l); !ok {
		t.Error("the login has ended")
	}
	if _, ok := mustParse(t, hashed(t, "app", "other")).Renew(l); ok {
		t.Error("the login outlives its password")
	}
}

func TestBadHashes(t *testing.T) {
	line := strings.TrimSpace(hashed(t, "app", "right"))
	for _, bad := range []string{
		"hashed", "hashed app", "hashed app hunter2", "hashed app $2b$12$hunter2", line[:len(line)-1], line + " # note",
		strings.Replace(line, ":1001:", ":1:", 1), strings.Replace(line, ":1001:", ":999999999:", 1),
		strings.Replace(line, "app", "a:b", 1), strings.Replace(line, "hashed", "hash", 1),
	} {
		_, err := Parse([]byte("app:1\n" + bad))
		if err == nil || !strings.HasPrefix(err.Error(), "line 2 ") || strings.Contains(err.Error(), "hunter") {
			t.Errorf("%q: %v", bad, err)
		}
	}
	for name, password := range map[string]string{
		"": "p", "a b": "p", "a:b": "p", "#a": "p", "a\nb": "p", "a": "", "b": "p\nq", "c": strings.Repeat("p", 1023),
	} {
		if line, err := HashedLine(name, password, minIterations); err == nil {
			t.Errorf("%q gets the line %q", name, line)
		}
	}
}

func TestHashInPlaceOfAPasswordWarns(t *testing.T) {
	line := strings.TrimSpace(hashed(t, "new", "right"))
	for _, text := range []string{
		"$2y$05$Zq1xk4mVtJ0cZq1xk4mVtJ", "$2b$12$Zq1xk4mVt", "$argon2id$v=19$m=65536", "$6$salt$Zq1xk4mVt",
		"$apr1$Zq1xk4mVt", "{SHA}Zq1xk4mVt=", "pbkdf2_sha256$600000$Zq1x", line, strings.Fields(line)[2],
	} {
		table := mustParse(t, "new:"+text)
		if w := table.Warnings(); len(w) != 1 || !strings.Contains(w[0].Problem, "password hash") {
			t.Errorf("%q: %+v", text, w)
		}
		if !accepts(t, table, "new", text) {
			t.Errorf("%q has lost its meaning", text)
		}
	}
}
