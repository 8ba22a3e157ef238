package config

import (
	"strings"
	"testing"
)

func TestHibernateNeedsABucket(t *testing.T) {
	environ := map[string]string{"KAI_HIBERNATE": "true"}
	if _, err := Load(environ); err == nil || !strings.Contains(err.Error(), "KAI_BACKUP_URL") {
		t.Errorf("without a bucket: %v", err)
	}
}

func TestIdleStopIsForASingleNode(t *testing.T) {
	for settings, refusal := range map[string]string{
		"": "",
		"KAI_HIBERNATE=true KAI_BACKUP_URL=file:///b":                     "",
		"KAI_DISCOVERY=static:10.0.0.1:11213":                             "cluster of one node",
		"KAI_DISCOVERY=static:10.0.0.1:11213 KAI_BOOTSTRAP_EXPECT=3":      "cluster of one node",
		"KAI_HIBERNATE=true KAI_BACKUP_URL=file:///b KAI_DRAIN_TIMEOUT=0": "",
		"KAI_SHUTDOWN_DELAY=5s":                                           "KAI_SHUTDOWN_DELAY",
		"KAI_IDLE_STOP=10ms":                                              "out of range",
	} {
		environ := map[string]string{"KAI_IDLE_STOP": "10m"}
		for setting := range strings.FieldsSeq(settings) {
			name, value, _ := strings.Cut(setting, "=")
			environ[name] = value
		}
		_, err := Load(environ)
		if (err != nil) != (refusal != "") || err != nil && !strings.Contains(err.Error(), refusal) {
			t.Errorf("%s: got %v, want %q", settings, err, refusal)
		}
	}
}
