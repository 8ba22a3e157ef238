package health

import (
	"testing"

	"kai/node/console"
)

func TestErrorsSettingIsCompared(t *testing.T) {
	const unreported = "" // as by releases up to 0.6.0
	for values, want := range map[[3]string]string{
		{"close", "close", "close"}:       "",
		{"close", unreported, unreported}: "",
		{"close", "close", "reply"}:       "settings_differ:warning",
		{"close", unreported, "reply"}:    "settings_differ:warning",
	} {
		f := flawless(len(values))
		for i, value := range values {
			if value != unreported {
				f.Nodes[i].Report.Settings = SharedSettings([]console.Setting{{Name: "KAI_ERRORS", Value: value}})
			}
		}
		if got := summarize(Assess(*f)); got != want {
			t.Errorf("%q: got %q, want %q", values, got, want)
		}
	}
}
