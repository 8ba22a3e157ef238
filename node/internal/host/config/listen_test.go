package config

import (
	"path/filepath"
	"strings"
	"testing"

	"kai/node/internal/base/secure"
)

func TestUnixSocketForms(t *testing.T) {
	for _, c := range []struct{ forms, want, dial, gossiped string }{
		{"unix:/run/k|/run/k|unix:///run/k", "unix:/run/k", "unix:/run/k", ":0"},
		{"./k|unix:./k", "unix:./k", "unix:./k", ":0"},
		{":1,unix:/k|/k, :1|tcp://*:1 , unix:///k", "0.0.0.0:1,unix:/k", "127.0.0.1:1", ":1"},
	} {
		for form := range strings.SplitSeq(c.forms, "|") {
			got := load(t, "KAI_LISTEN", form)
			if got.Listen.String() != c.want || got.Listen.Dial() != c.dial || got.ClientAddr() != c.gossiped {
				t.Errorf("%q is %s, dialed at %s and gossiped as %s",
					form, got.Listen, got.Listen.Dial(), got.ClientAddr())
			}
			if port := got.Ports()[0]; port.Exposed != (c.gossiped == ":1") {
				t.Errorf("%q is %+v", form, port)
			}
		}
	}
}

func TestSocketAndExpiryMistakes(t *testing.T) {
	for _, c := range []struct{ name, value, problem string }{
		{"KAI_LISTEN", "/a,/b", "more than one"},
		{"KAI_LISTEN", ":1,:2", "more than one"},
		{"KAI_LISTEN", "/a,", "not host:port"},
		{"KAI_LISTEN", "unix:k.sock", "unix:./kai.sock"},
		{"KAI_LISTEN", "unix:@a/k", "abstract"},
		{"KAI_LISTEN", "unix:~/k", "not expanded"},
		{"KAI_LISTEN", "/run/$USER/k", "not expanded"},
		{"KAI_LISTEN", "/run/k # local", "comment"},
		{"KAI_LISTEN", "/run/", "directory"},
		{"KAI_LISTEN", "/" + strings.Repeat("k", 107), "too long"},
		{"KAI_ADMIN_LISTEN", "/run/k", "only KAI_LISTEN"},
		{"KAI_SOCKET_MODE", "rw", "octal"},
		{"KAI_SOCKET_MODE", "1777", "octal"},
		{"KAI_SOCKET_MODE", "432", "own user"},
		{"KAI_MAX_EXPIRY", "86400", "no unit"},
		{"KAI_MAX_EXPIRY", "10ms", "range"},
	} {
		if _, err := Load(map[string]string{c.name: c.value}); err == nil || !strings.Contains(err.Error(), c.problem) {
			t.Errorf("%s=%q: got %v, want %q", c.name, c.value, err, c.problem)
		}
	}
}

func TestMaxExpiryNeedsExpiration(t *testing.T) {
	_, err := Load(map[string]string{"KAI_MAX_EXPIRY": "1d", "KAI_EXPIRATION": "false"})
	if err == nil || !strings.Contains(err.Error(), "KAI_EXPIRATION=true") {
		t.Errorf("without expiry times: %v", err)
	}
}

func TestUserExpiryNeedsExpiration(t *testing.T) {
	c := Config{AuthFile: filepath.Join(t.TempDir(), "users")}
	write(t, c.AuthFile, "app:secret\nlimit app expiry 7d\n")
	if _, err := c.ClientSecurity(new(secure.Watcher)); err == nil || !strings.Contains(err.Error(), "KAI_EXPIRATION") {
		t.Errorf("without expiry times: %v", err)
	}
	c.Expiration = true
	if s, err := c.ClientSecurity(new(secure.Watcher)); err != nil || s.Users().All()[0].MaxExpiry != 7*day {
		t.Errorf("with expiry times: %v", err)
	}
}
