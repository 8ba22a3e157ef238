package config

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"

	"kai/node/internal/base/secure"
)

// minTokenLength keeps even a token of random digits out of reach of guessing over the network.
const minTokenLength = 16

// Tokens is a comma-separated list of bearer tokens that no format verb, logger or encoder shows.
type Tokens struct{ list *[]string } // a pointer, because fmt prints unexported fields without calling Format

// Reveal returns the tokens. The caller must not change the slice.
func (t Tokens) Reveal() []string {
	if t.list == nil {
		return nil
	}
	return *t.list
}

// IsSet reports whether there is at least one token.
func (t Tokens) IsSet() bool { return t.list != nil }

func (t Tokens) overlaps(other Tokens) bool {
	return slices.ContainsFunc(t.Reveal(), func(token string) bool { return slices.Contains(other.Reveal(), token) })
}

// UnmarshalText implements encoding.TextUnmarshaler. Its errors do not quote the text.
func (t *Tokens) UnmarshalText(text []byte) error {
	if t.list = nil; len(text) == 0 {
		return nil
	}
	list := strings.Split(string(text), ",")
	for i := range list {
		list[i] = Clean(list[i])
		problem := tokenProblem(list[i])
		switch {
		case problem == "":
		case len(list) == 1:
			return fmt.Errorf("is a token that %s", problem)
		default:
			return fmt.Errorf("is a list of %d tokens, and token %d %s", len(list), i+1, problem)
		}
	}
	t.list = &list
	return nil
}

func tokenProblem(token string) string {
	switch {
	case strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }):
		return "contains a space or a character outside printable ASCII"
	case len(token) < minTokenLength:
		return fmt.Sprintf("has only %d characters", len(token))
	case variableRef.FindString(token) == token:
		return "is the name of a $variable"
	}
	return ""
}

func (t Tokens) String() string {
	return strings.Join(slices.Repeat([]string{masked}, len(t.Reveal())), ",")
}

// Format implements fmt.Formatter for all verbs.
func (t Tokens) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(t.String())) }

// MarshalText implements encoding.TextMarshaler.
func (t Tokens) MarshalText() ([]byte, error) { return []byte(t.String()), nil }

// LogValue implements slog.LogValuer.
func (t Tokens) LogValue() slog.Value { return slog.StringValue(t.String()) }

func isTokens(field reflect.StructField) bool { return field.Type == reflect.TypeFor[Tokens]() }

// mayBeToken reports whether the value of a *_TOKEN_FILE variable may be the token itself.
func mayBeToken(variable, value string) bool {
	return strings.HasSuffix(variable, "_TOKEN_FILE") && len(value) >= minTokenLength &&
		!localPath.MatchString(value) && !exists(value)
}

const adminCertVariable, adminKeyVariable = "KAI_ADMIN_TLS_CERT_FILE", "KAI_ADMIN_TLS_KEY_FILE"

// WatchAdminCertificate loads the admin port's certificate and key.
func (c Config) WatchAdminCertificate() (*secure.Watched[tls.Certificate], error) {
	return secure.WatchKeyPair(secure.File{Variable: adminCertVariable, Path: c.AdminTLSCertFile},
		secure.File{Variable: adminKeyVariable, Path: c.AdminTLSKeyFile})
}

// checkAdmin validates the admin port's credentials. The node reads the certificate files when it starts.
func (l *loader) checkAdmin(c *Config) {
	if c.AdminToken.overlaps(c.AdminReadToken) {
		l.rejectWith("KAI_ADMIN_READ_TOKEN", "is also in KAI_ADMIN_TOKEN, so it would grant full access",
			"make a second token with kai keygen")
	}
	const cert, key = adminCertVariable, adminKeyVariable
	l.pemPath(cert, &c.AdminTLSCertFile)
	l.pemPath(key, &c.AdminTLSKeyFile)
	l.pemPath("KAI_ADMIN_TLS_CA_FILE", &c.AdminTLSCAFile)
	if c.AdminTLSName != "" && !isHostName(c.AdminTLSName) {
		l.reject("KAI_ADMIN_TLS_NAME", "is not a DNS name")
	}
	switch {
	case c.AdminTLSCertFile != "" && c.AdminTLSKeyFile == "":
		l.rejectWith(cert, "needs a private key", "set "+key)
	case c.AdminTLSCertFile == "" && c.AdminTLSKeyFile != "":
		l.rejectWith(key, "needs a certificate", "set "+cert)
	}
}
