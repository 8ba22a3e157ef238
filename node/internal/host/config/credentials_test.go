package config

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/secure"
)

func credentialsOf(t *testing.T, files *secure.Watcher, environ map[string]string) Credentials {
	t.Helper()
	c, err := Load(environ)
	if err != nil {
		t.Fatal(err)
	}
	clients, err := c.ClientSecurity(files)
	if err != nil {
		t.Fatal(err)
	}
	all, err := c.Credentials(files, clients.Users)
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func TestCredentialWarnings(t *testing.T) {
	t.Chdir(t.TempDir())
	write(t, "hunter-admin-token", "$(cat<hunter/token)\n")
	write(t, "users", "app:hunter-2-hunter\napp:ro\n")
	for _, c := range [][3]string{
		{"KAI_ADMIN_TOKEN", "/etc/hunter/admin.token", "set KAI_ADMIN_TOKEN_FILE instead"},
		{"KAI_ADMIN_READ_TOKEN", testKey + ",hunter-admin-token", "token 2 looks like a file's path"},
		{"KAI_ADMIN_TOKEN_FILE", "hunter-admin-token", "not expanded"},
		{"KAI_AUTH_FILE", "users", "line 2 looks like a mistyped rule"},
	} {
		got := credentialsOf(t, new(secure.Watcher), map[string]string{c[0]: c[1]}).Warnings()
		if text := fmt.Sprint(got); len(got) != 1 || got[0].Variable != c[0] || !strings.Contains(text, c[2]) ||
			strings.Contains(text, "hunter") {
			t.Errorf("%s=%s: %v", c[0], c[1], got)
		}
	}
}

func TestTokenFilesReload(t *testing.T) {
	t.Chdir(t.TempDir())
	const next, reader = "next-0123456789abcdef", "reader-0123456789abcdef"
	synctest.Test(t, func(t *testing.T) {
		write(t, "admin", testToken)
		var files secure.Watcher
		c := credentialsOf(t, &files,
			map[string]string{"KAI_ADMIN_TOKEN_FILE": "admin", "KAI_ADMIN_READ_TOKEN": reader})
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go func() { _ = files.Run(ctx, slog.New(slog.DiscardHandler)) }()
		for _, step := range []struct {
			text            string
			want            []string
			broken, changed bool
			warnings        int
		}{
			{text: testToken + "\r\n" + next + " # new\r\n", want: []string{testToken, next}, changed: true},
			{text: next + "," + testToken, want: []string{next, testToken}},
			{text: "", want: []string{next, testToken}, broken: true},
			{text: "short", want: []string{next, testToken}, broken: true},
			{text: reader, want: []string{reader}, changed: true, warnings: 1},
			{text: next, want: []string{next}, changed: true},
		} {
			before := c.Digests()[adminToken]
			write(t, "admin", step.text)
			time.Sleep(3 * secure.PollInterval)
			admin, read := c.Tokens()
			err := files.States()[0].Err
			if !slices.Equal(admin, step.want) || !slices.Equal(read, []string{reader}) ||
				(err != nil) != step.broken ||
				bytes.Equal(before, c.Digests()[adminToken]) == step.changed || len(c.Warnings()) != step.warnings {
				t.Errorf("%q: admin %q, read %q, %v, %v", step.text, admin, read, err, c.Warnings())
			}
		}
	})
}

func TestTokenFromAPipeIsReadOnce(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = r.Close() }()
	if _, err := w.WriteString(testToken); err != nil || w.Close() != nil {
		t.Fatal("cannot fill the pipe: ", err)
	}
	var files secure.Watcher
	c := credentialsOf(t, &files, map[string]string{"KAI_ADMIN_TOKEN_FILE": fmt.Sprintf("/dev/fd/%d", r.Fd())})
	if admin, _ := c.Tokens(); !slices.Equal(admin, []string{testToken}) || len(files.States()) > 0 {
		t.Errorf("tokens %q, watched %v", admin, files.States())
	}
}

func TestModesAcceptBothSpellings(t *testing.T) {
	for _, word := range []string{"require", "Required"} {
		var client Requirement
		var cluster ClusterTLSMode
		if client.UnmarshalText([]byte(word)) != nil || cluster.UnmarshalText([]byte(word)) != nil ||
			client != required || cluster != ClusterTLSRequire {
			t.Errorf("%s: %q and %q", word, client, cluster)
		}
	}
}
