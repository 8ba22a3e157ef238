package config

import (
	"strings"
	"testing"
)

func TestBackupKeyRing(t *testing.T) {
	t.Chdir(t.TempDir())
	const oldKey = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="
	write(t, "keys", "# new\r\n"+testKey+"\r\n\r\n"+oldKey+" # until March\r\n")
	for _, c := range []Config{load(t, "KAI_BACKUP_KEY_FILE", "keys"), load(t, "KAI_BACKUP_KEY", testKey+", "+oldKey)} {
		others := c.BackupKey.Others()
		if string(c.BackupKey.Bytes()) != testKeyBytes || len(others) != 1 || others[0][31] != 31 {
			t.Errorf("the ring was misread: %d other keys", len(others))
		}
	}
	for _, value := range []string{testKey + ",", "," + testKey, ",", testKey + ",c2hvcnQ=", testKey + ",!"} {
		_, err := Load(map[string]string{"KAI_BACKUP_KEY": value})
		if err == nil || !strings.Contains(err.Error(), "KAI_BACKUP_KEY") || strings.Contains(err.Error(), testKey[:16]) {
			t.Errorf("%q: %v", value, err)
		}
	}
}
