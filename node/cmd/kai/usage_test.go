package main

import (
	"bytes"
	"io"
	"maps"
	"net/http"
	"strings"
	"testing"

	"kai/node/internal/test/testwait"
)

// asUser runs a command with a credential, and returns its exit code and its output with single spaces.
func asUser(t *testing.T, environ map[string]string, credential string, args ...string) (int, string) {
	t.Helper()
	environ = maps.Clone(environ)
	environ["KAI_CLI_AUTH"] = credential
	code, stdout, stderr := command(t, environ, nil, args...)
	return code, strings.Join(strings.Fields(stdout+stderr), " ")
}

func TestUsageGroupsByPrefix(t *testing.T) {
	environ := runDataNode(t, map[string]string{"KAI_AUTH_FILE": textFile(t, "all:1\ncart:2\nprefix cart cart:\n")})
	for _, key := range []string{"shop:a:1", "shop:a:2", "shop:b:1", "shop:c", "cart:1", "plain", "\x1b:1"} {
		if code, out := asUser(t, environ, "all:1", "set", key, "12345"); code != exitOK {
			t.Fatal(out)
		}
	}
	for _, c := range []struct{ credential, args, want string }{
		{"all:1", "", `shop: 4 50 B cart: 1 11 B (no prefix) 1 10 B "\x1b:" 1 8 B (total) 7 79 B`},
		{"all:1", "--top 1", "shop: 4 50 B (other) 3 29 B (total) 7 79 B"},
		{"all:1", "--prefix shop:", "shop:a: 2 26 B shop:b: 1 13 B shop: 1 11 B (total) 4 50 B"},
		{"all:1", "--separator a:", "(no prefix) 5 53 B shop:a: 2 26 B (total) 7 79 B"},
		{"cart:2", "", "cart: 1 11 B (total) 1 11 B"},
	} {
		code, out := asUser(t, environ, c.credential, strings.Fields("usage "+c.args)...)
		if want := "PREFIX RECORDS BYTES " + c.want; code != exitOK || out != want {
			t.Errorf("%s: exit code %d and %q, want %q", c.args, code, out, want)
		}
	}
	const want = `"prefixes": [ { "prefix": "cart:", "records": 1, "bytes": 11 } ]`
	if _, out := asUser(t, environ, "cart:2", "usage", "--json"); !strings.Contains(out, want) {
		t.Error(out)
	}
	if code, out := asUser(t, environ, "all:1", "usage", "--top", "0"); code != exitUsage {
		t.Errorf("exit code %d: %s", code, out)
	}
}

func passwd(t *testing.T, user, stdin string) (code int, stdout string) {
	var out bytes.Buffer
	a := app{stdin: strings.NewReader(stdin), stdout: &out, stderr: io.Discard}
	code = a.main(t.Context(), []string{"passwd", user})
	return code, out.String()
}

func TestPasswdRefusesUnusableInput(t *testing.T) {
	for user, stdin := range map[string]string{
		"a": "\n", "b": "two\nlines\n", "c": strings.Repeat("x", 5000), "shop:secret": "secret",
	} {
		if code, out := passwd(t, user, stdin); code != exitUsage || out != "" {
			t.Errorf("%s: exit code %d and %q", user, code, out)
		}
	}
}

func TestStorageLimitOfAHashedUser(t *testing.T) {
	t.Parallel()
	const shop = "shop:J0cZ q1xk"
	_, line := passwd(t, "shop", "\ufeffJ0cZ q1xk\r\n")
	file := textFile(t, line+"prefix shop shop:\nlimit shop storage 1KiB\n\xff:other\n")
	environ := runDataNode(t, map[string]string{"KAI_AUTH_FILE": file})
	writes := func() bool {
		asUser(t, environ, shop, "delete", "shop:2") // replacing it would add nothing
		code, out := asUser(t, environ, shop, "set", "shop:2", "", "--timeout", "1s")
		if code != exitOK && !strings.Contains(out, "storage limit") {
			t.Fatal(out)
		}
		return code == exitOK
	}
	// The first login derives the slow hash, whose time depends on the machine.
	code, out := asUser(t, environ, shop, "set", "shop:1", strings.Repeat("x", 2042), "--timeout", "5m")
	if code != exitOK {
		t.Fatal(out)
	}
	testwait.Until(t, "writes are refused", func() bool { return !writes() })

	if _, out := asUser(t, environ, "", "doctor"); !strings.Contains(out, "user shop: 2.0 KiB of 1.0 KiB") ||
		!strings.Contains(out, "USER CONNECTIONS REQUESTS") {
		t.Error(out)
	}
	res, err := http.Get("http://" + environ["KAI_ADMIN_LISTEN"] + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = res.Body.Close() }()
	metrics, err := io.ReadAll(res.Body)
	for _, want := range []string{
		`kai_user_limit{limit="storage",user="shop"} 1024`, `kai_user_stored_bytes{user="shop"} 20`,
		`kai_user_refusals_total{cause="user_storage",user="shop"}`, `kai_user_connections{user="\"\\xff\""} 0`,
	} {
		if !bytes.Contains(metrics, []byte(want)) {
			t.Errorf("the metrics lack %s: %v", want, err)
		}
	}

	for _, verb := range []string{"get", "delete"} {
		if code, out := asUser(t, environ, shop, verb, "shop:1"); code != exitOK {
			t.Fatal(out)
		}
	}
	testwait.Until(t, "writes are accepted again", writes)
}
