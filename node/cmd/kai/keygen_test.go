package main

import (
	"os"
	"strings"
	"testing"

	"kai/node"
)

func TestKeygenPrintsASecretThatEverySettingAccepts(t *testing.T) {
	// An invalid environment does not matter: keygen is the fix for it.
	code, secret, errs := command(t, map[string]string{"KAI_CLUSTER_SECRET": "short"}, nil, "keygen")
	if _, second, _ := command(t, nil, nil, "keygen"); code != exitOK || errs != "" || second == secret {
		t.Fatalf("exit code %d, stderr %q, two equal secrets: %t", code, errs, second == secret)
	}
	for _, variable := range []string{
		"KAI_CLUSTER_SECRET", "KAI_ADMIN_TOKEN", "KAI_GOSSIP_KEY", "KAI_BACKUP_KEY",
	} {
		if _, err := node.Load(map[string]string{variable: secret}); err != nil {
			t.Errorf("%s: %v", variable, err)
		}
	}
	_, out, errs := command(t, map[string]string{"KAI_CLUSTER_SECRET": secret}, nil, "config")
	if !strings.Contains(out, "KAI_CLUSTER_SECRET") || strings.Contains(out+errs, secret[:16]) {
		t.Errorf("kai config printed:\n%s%s", out, errs)
	}
}

func TestKeygenCreatesAFileOnce(t *testing.T) {
	path := t.TempDir() + "/secret"
	var contents [2][]byte
	for i := range contents {
		if code, out, errs := command(t, nil, nil, "keygen", "--file", path); code != 0 || out != "" {
			t.Fatalf("exit %d: %s%s", code, out, errs)
		}
		contents[i], _ = os.ReadFile(path)
	}
	info, err := os.Stat(path)
	if err != nil || info.Mode().Perm() != 0o600 || string(contents[0]) != string(contents[1]) {
		t.Errorf("%q, %v, %v", contents, info, err)
	}
	if code, _, errs := command(t, map[string]string{"KAI_CLUSTER_SECRET_FILE": path}, nil, "config"); code != 0 {
		t.Error(errs)
	}
	if code, _, _ := command(t, nil, nil, "keygen", "--file", path+"/below"); code != exitFailure {
		t.Errorf("an impossible path: exit %d", code)
	}
}
