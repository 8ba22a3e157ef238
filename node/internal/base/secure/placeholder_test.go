package secure

import (
	"encoding/base64"
	"math/rand/v2"
	"strings"
	"testing"
)

func TestPlaceholder(t *testing.T) {
	for want, secrets := range map[string][]string{
		"path": {
			"/etc/kai/admin.token", "/run/secrets/admin_token", "/Users/Ada/kai/token", "./secrets/admin",
			"~/kai/admin",
			"secrets/Admin2.token", "production-admin.token", "@/etc/kai/admin", "file:///etc/kai/admin.token",
		},
		"expression": {
			"$(cat</etc/kai/token)", "$(kai keygen)", "`cat<token`", "${ADMIN_TOKEN:-default}", "x-${TOKEN}",
			"$HOME/token", "{{.Values.token}}", "%ADMIN_TOKEN%", "<your-token-here>", "$PASSWORD",
		},
	} {
		for _, secret := range secrets {
			if got := Placeholder(secret); !strings.Contains(got, want) {
				t.Errorf("%s: %q, want %s", secret, got, want)
			}
		}
	}
	secrets := []string{"eyJhbGciOi.eyJzdWIiOiIx.SflKxwRJSM", "correct-horse-battery", "$2b$12$R9h/cIPz0gi.URNNX3kh2O"}
	random, raw := rand.NewChaCha8([32]byte{}), make([]byte, 32)
	for range 5000 {
		_, _ = random.Read(raw)
		secrets = append(secrets, base64.StdEncoding.EncodeToString(raw), base64.RawURLEncoding.EncodeToString(raw))
	}
	for _, secret := range secrets {
		if got := Placeholder(secret); got != "" {
			t.Errorf("%s is taken for %s", secret, got)
		}
	}
}
