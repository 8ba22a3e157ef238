package config

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
)

const testToken = "s3cret-0123456789#x"

func TestTokenForms(t *testing.T) {
	t.Chdir(t.TempDir())
	write(t, "tokens", "\ufeff# rotated in May\r\n"+testToken+"  # new\r\n\r\n  "+testKey+"\r\n")
	for _, environ := range []map[string]string{
		{"KAI_ADMIN_TOKEN": testToken + "," + testKey},
		{"KAI_ADMIN_TOKEN": `"` + testToken + ", " + testKey + "\"\r"},
		{"KAI_ADMIN_TOKEN_FILE": "tokens"},
	} {
		c, err := Load(environ)
		if err != nil || !slices.Equal(c.AdminToken.Reveal(), []string{testToken, testKey}) {
			t.Errorf("%q: %q, %v", environ, c.AdminToken.Reveal(), err)
		}
		encoded, _ := json.Marshal(c)
		hidden := struct{ c Config }{c}
		shown := fmt.Sprintf("%v %+v %#v %+v %v %s", c, c, c, hidden, c.Settings(), encoded)
		if strings.Contains(shown, "s3cret") {
			t.Errorf("the token is shown: %s", shown)
		}
	}
}

func TestBadAdminSettings(t *testing.T) {
	for want, environ := range map[string]map[string]string{
		"has only 15 characters":     {"KAI_ADMIN_TOKEN": "s3cret-01234567"},
		"token 2 has only 0":         {"KAI_ADMIN_TOKEN": testToken + ","},
		"contains a space":           {"KAI_ADMIN_READ_TOKEN": "Bearer " + testToken},
		"trailing # comment":         {"KAI_ADMIN_TOKEN": testToken + " # admin"},
		"not expanded":               {"KAI_ADMIN_TOKEN": "${TOKEN_FROM_THE_VAULT}"},
		"would grant full access":    {"KAI_ADMIN_TOKEN": testKey + "," + testToken, "KAI_ADMIN_READ_TOKEN": testToken},
		"cannot open the file":       {"KAI_ADMIN_TOKEN_FILE": "s3cret-0123456789"},
		"set KAI_ADMIN_TLS_KEY_FILE": {"KAI_ADMIN_TLS_CERT_FILE": "/cert"},
		"needs a certificate":        {"KAI_ADMIN_TLS_KEY_FILE": "/key"},
		"holds PEM text":             {"KAI_ADMIN_TLS_KEY_FILE": "-----BEGIN PRIVATE KEY-----\ns3cret"},
		"is not a DNS name":          {"KAI_ADMIN_TLS_NAME": "https://kai"},
	} {
		if _, err := Load(environ); !strings.Contains(fmt.Sprint(err), want) || strings.Contains(fmt.Sprint(err), "s3cret") {
			t.Errorf("want %q: %v", want, err)
		}
	}
}
