package config

import (
	"strings"
	"testing"
)

func TestHibernateNeedsBucketAndTime(t *testing.T) {
	environ := map[string]string{"KAI_HIBERNATE": "true", "KAI_DRAIN_TIMEOUT": "0"}
	if _, err := Load(environ); err == nil || !strings.Contains(err.Error(), "KAI_BACKUP_URL") {
		t.Errorf("without a bucket: %v", err)
	}
	environ["KAI_BACKUP_URL"] = "file:///bucket"
	c, err := Load(environ)
	if w := c.Warnings(); err != nil || !c.Hibernate || len(w) != 1 || w[0].Variable != "KAI_DRAIN_TIMEOUT" {
		t.Errorf("without a drain timeout: %v, warnings %v", err, w)
	}
}
