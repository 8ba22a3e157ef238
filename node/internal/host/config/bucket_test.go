package config

import (
	"fmt"
	"strings"
	"testing"
)

// Settings, status and logs show the bucket's URL to callers who may only read.
func TestBucketURLLosesItsCredentials(t *testing.T) {
	for given, want := range map[string]string{
		"s3://id:s3cret@b?region=r":                             "s3://b?region=r",
		"gs://s3cret@b/dir":                                     "gs://b?prefix=dir/",
		"s3://b?endpoint=http://id:s3cret@minio:9000&prefix=a/": "s3://b?endpoint=http://minio:9000&prefix=a/",
		"s3://b?endpoint=http%3A%2F%2Fid%3As3cret%40minio":      "s3://b?endpoint=http://minio",
	} {
		c := load(t, "KAI_BACKUP_URL", given)
		if c.BackupURL != want || len(c.Warnings()) != 1 || strings.Contains(fmt.Sprint(c.Warnings()), "s3cret") {
			t.Errorf("%s became %s, with the warnings %v", given, c.BackupURL, c.Warnings())
		}
	}
	for _, given := range []string{"s3://b?prefix=a@b/", "s3://b?anonymous=true&endpoint=https://id:basic@proxy"} {
		if c := load(t, "KAI_BACKUP_URL", given); c.BackupURL != given || len(c.Warnings()) > 0 {
			t.Errorf("%s became %s, with the warnings %v", given, c.BackupURL, c.Warnings())
		} else if shown := fmt.Sprint(c.Settings()); !strings.Contains(shown, strings.Replace(given, "id:basic", masked, 1)) {
			t.Errorf("%s is shown as in %s", given, shown)
		}
	}
}

func TestInvalidBucketURLIsReportedWithoutItsCredentials(t *testing.T) {
	for given, want := range map[string]string{
		"s3://id:s3cret@b?prefix=a":                          "s3://(secret)@b?prefix=a",
		"s3://id:s3cret/s3cret@b":                            "s3://(secret)@b",
		"s3://id:/s3cret@b":                                  "s3://(secret)@b",
		"https://id:s3cret@s3cret@host/b":                    "https://(secret)@host/b",
		"id:s3cret@b":                                        "(secret)@b",
		"s3://id:s3cret@b # comment":                         "s3://(secret)@b # comment",
		"s3://s3cret@b?prefix=a&endpoint=http://id:s3cret@h": "s3://(secret)@b?prefix=a&endpoint=http://(secret)@h",
		"s4://b?endpoint=http%3A%2F%2Fid%3As3cret%40h":       "s4://b?endpoint=http%3A%2F%2F(secret)%40h",
		"file:///home/a@b/%":                                 "file:///home/a@b/%",
	} {
		want = strings.ReplaceAll(want, "(secret)", masked)
		_, ofVariable := Load(map[string]string{"KAI_BACKUP_URL": given})
		_, ofFlag := BucketURL(given, nil)
		for _, err := range []error{ofVariable, ofFlag} {
			if text := fmt.Sprint(err); !strings.Contains(text, want) || strings.Contains(text, "s3cret") {
				t.Errorf("%s: %s, want %s", given, text, want)
			}
		}
	}
}
