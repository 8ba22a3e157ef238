package main

import (
	"bytes"
	"regexp"
	"testing"

	"kai/node/console"
)

func TestStatusShowsTheState(t *testing.T) {
	line := regexp.MustCompile(`(?m)^state +(.*)$`)
	for want, reported := range map[string]console.Lifecycle{
		"serving": {State: "serving"}, "stopping: exiting": {State: "stopping", Reason: "exiting"},
	} {
		var out bytes.Buffer
		app{stdout: &out}.printStatus(console.Status{Lifecycle: reported}, nil)
		if got := line.FindStringSubmatch(out.String()); got == nil || got[1] != want {
			t.Errorf("want the state %q in:\n%s", want, &out)
		}
	}
}
