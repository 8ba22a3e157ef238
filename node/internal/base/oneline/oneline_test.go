package oneline

import "testing"

func TestOf(t *testing.T) {
	for text, want := range map[string]string{
		"":              "",
		"ten bytes.":    "ten bytes.",
		"eleven bytes":  "eleven …",
		" a\r\n\tb  c ": "a b c",
		"\x1b[2Ja":      "[2Ja",
		"a\u202eb\x9b":  "a b?",
		"éééééé":        "ééé…",
	} {
		if got := Of(text, 10); got != want {
			t.Errorf("%q became %q, want %q", text, got, want)
		}
	}
}
