package config

import (
	"strings"
	"testing"
	"time"
)

func TestBucketTurnsOnContinuousBackupAndHibernation(t *testing.T) {
	const bucket = "KAI_BACKUP_URL=file:///b "
	for _, c := range []struct {
		settings   string
		program    func(*Config)
		continuous time.Duration
		hibernate  bool
	}{
		{settings: ""},
		{settings: bucket, continuous: 5 * time.Second, hibernate: true},
		{settings: bucket + "KAI_HIBERNATE= KAI_BACKUP_CONTINUOUS=", continuous: 5 * time.Second, hibernate: true},
		{settings: bucket + "KAI_HIBERNATE=false", continuous: 5 * time.Second},
		{settings: bucket + "KAI_BACKUP_CONTINUOUS=0", hibernate: true},
		{settings: bucket + "KAI_BACKUP_CONTINUOUS=1s", continuous: time.Second, hibernate: true},
		{settings: bucket + "KAI_BACKUP_INTERVAL=0", hibernate: true},
		{settings: bucket + "KAI_DRAIN_TIMEOUT=0 KAI_IDLE_STOP=1m", continuous: 5 * time.Second, hibernate: true},
		{settings: bucket + "KAI_AUTO_RECOVER=5m", continuous: 5 * time.Second, hibernate: true},
		{"", func(c *Config) { c.BackupURL = "file:///b" }, 5 * time.Second, true},
		{"KAI_HIBERNATE=false", func(c *Config) { c.BackupURL = "file:///b" }, 5 * time.Second, false},
		{bucket, func(c *Config) { c.BackupURL = "" }, 0, false},
		{bucket, func(c *Config) { c.BackupInterval = 0 }, 0, true},
		{bucket, func(c *Config) { c.Hibernate, c.BackupContinuous = false, 0 }, 0, false},
	} {
		environ := map[string]string{}
		for setting := range strings.FieldsSeq(c.settings) {
			name, value, _ := strings.Cut(setting, "=")
			environ[name] = value
		}
		got, err := Load(environ)
		if c.program != nil {
			c.program(&got)
			got = got.WithBucketDefaults()
		}
		if err != nil || len(got.Warnings()) > 0 ||
			got.BackupContinuous != c.continuous || got.Hibernate != c.hibernate {
			t.Errorf("%q: continuous %s, hibernate %t, warnings %v, error %v",
				c.settings, got.BackupContinuous, got.Hibernate, got.Warnings(), err)
		}
	}
}
