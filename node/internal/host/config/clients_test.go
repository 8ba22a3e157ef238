package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestClientProtectionNeedsItsFiles(t *testing.T) {
	for variable, value := range map[string]string{
		"KAI_TLS_CERT_FILE": "/c", "KAI_TLS_KEY_FILE": "/k", "KAI_TLS_CLIENT_CA_FILE": "/ca", "KAI_TLS_MODE": "required",
		"KAI_TLS_CLIENT_CERT_MODE": "optional", "KAI_AUTH_MODE": "required", "KAI_CLI_TLS_CERT_FILE": "/c",
	} {
		if _, err := Load(map[string]string{variable: value}); err == nil || !strings.Contains(err.Error(), "needs KAI_") {
			t.Errorf("%s alone: %v", variable, err)
		}
	}
}

func TestClientSecretsAreNeverShown(t *testing.T) {
	for variable, value := range map[string]string{
		"KAI_AUTH_FILE": "app:hunter2", "KAI_CLI_AUTH_FILE": "app:hunter2/x",
		"KAI_TLS_KEY_FILE": "-----BEGIN PRIVATE KEY-----\nhunter2",
	} {
		if _, err := Load(map[string]string{variable: value}); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v", variable, err)
		}
	}
	c, err := Load(map[string]string{"KAI_CLI_AUTH": "app:hunter2"})
	if shown := fmt.Sprintf("%#v %v", c, c.Settings()); err != nil || strings.Contains(shown, "hunter2") {
		t.Errorf("%v: %s", err, shown)
	}
}
