package oneline

import (
	"bytes"
	"fmt"
	"io"
	"strconv"
	"unicode/utf16"
)

// Hidden reports whether encoding/json leaves r unescaped although a terminal may obey it or not show it.
func Hidden(r rune) bool { return r > '~' && !strconv.IsGraphic(r) }

// JSONWriter escapes the Hidden characters in the output of a json.Encoder, which does not change its meaning.
type JSONWriter struct{ To io.Writer }

// Write takes whole characters.
func (w JSONWriter) Write(text []byte) (int, error) {
	if _, err := w.To.Write(escapeJSON(text)); err != nil {
		return 0, err
	}
	return len(text), nil
}

func escapeJSON(text []byte) []byte {
	if !bytes.ContainsFunc(text, Hidden) {
		return text
	}
	escaped := make([]byte, 0, len(text)+len(text)/8)
	for _, r := range string(text) {
		if !Hidden(r) {
			escaped = append(escaped, string(r)...)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			escaped = fmt.Appendf(escaped, `\u%04x`, unit)
		}
	}
	return escaped
}
