package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

var (
	typeLine         = regexp.MustCompile(`(?m)^# TYPE (\w+) (\w+)$`)
	sampleLine       = regexp.MustCompile(`(?m)^(kai_\w+)\{(.*)\} `)
	labelPair        = regexp.MustCompile(`(\w+)="((?:[^"\\]|\\.)*)"`)
	statLine         = regexp.MustCompile(`(?m)^STAT (\S+)`)
	documentedMetric = regexp.MustCompile("(?m)^\\| `(kai_\\w+)`")
)

// addMetrics records the names, types and labels in a Prometheus exposition, and the values of fixed labels.
func (f facts) addMetrics(text string) {
	for _, m := range typeLine.FindAllStringSubmatch(text, -1) {
		f[m[1]] = m[2]
	}
	for _, m := range sampleLine.FindAllStringSubmatch(text, -1) {
		for _, label := range labelPair.FindAllStringSubmatch(m[2], -1) {
			f[m[1]+"{"+label[1]+"}"] = ""
			if label[1] == "state" || label[1] == "class" {
				f[m[1]+"{"+label[0]+"}"] = ""
			}
		}
	}
}

func (f facts) addStats(command, reply string) {
	for _, m := range statLine.FindAllStringSubmatch(reply, -1) {
		f[command+" "+m[1]] = ""
	}
}

// checkMetricCoverage fails unless the scenario produced every metric that the release documents.
func checkMetricCoverage(released *build) error {
	page, err := os.ReadFile(filepath.Join(released.source, "telemetry", "METRICS.md"))
	if err != nil {
		return err
	}
	var missing []string
	for _, m := range documentedMetric.FindAllStringSubmatch(string(page), -1) {
		if released.metrics[m[1]] == "" {
			missing = append(missing, m[1])
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf("the scenario does not produce %s; extend scenario.go", strings.Join(missing, ", "))
	}
	return nil
}
