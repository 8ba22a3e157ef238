package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestOTelSettingsFromFiles(t *testing.T) {
	const headers, endpoint = "OTEL_EXPORTER_OTLP_HEADERS", "OTEL_EXPORTER_OTLP_ENDPOINT"
	t.Setenv(headers, "")
	t.Setenv(endpoint, "")
	file := filepath.Join(t.TempDir(), "headers")
	if err := os.WriteFile(file, []byte("token=secret\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	_, err := exportOTel(map[string]string{headers + "_FILE": file, endpoint: "\"http://collector:4318\"\r"})
	if err != nil || os.Getenv(headers) != "token=secret" || os.Getenv(endpoint) != "http://collector:4318" {
		t.Errorf("headers %q, endpoint %q, error %v", os.Getenv(headers), os.Getenv(endpoint), err)
	}
	for want, environ := range map[string]map[string]string{
		"only one":       {headers + "_FILE": file, headers: "a=b"},
		"cannot be read": {headers + "_FILE": file + ".missing"},
		"larger than":    {headers + "_FILE": "/dev/zero"},
	} {
		if _, err := exportOTel(environ); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want %q", err, want)
		}
	}
}
