// Package oneline prepares text from clients, other nodes or a bucket for terminals and pages.
package oneline

import (
	"strings"
	"unicode"
)

const ellipsis = "…"

// Of returns text as one line of printable characters and at most limit bytes. Each run of spaces and unprintable
// characters becomes one space. limit must be at least 3.
func Of(text string, limit int) string {
	words := strings.FieldsFunc(strings.ToValidUTF8(text, "?"), func(r rune) bool {
		return r == ' ' || !unicode.IsPrint(r)
	})
	if text = strings.Join(words, " "); len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit-len(ellipsis)], "") + ellipsis
}
