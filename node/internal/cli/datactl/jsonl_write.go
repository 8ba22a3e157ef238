package datactl

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"fmt"
	"io"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"

	"kai/node/internal/base/oneline"
)

const (
	// partBytes is how much of a value is encoded at once. It is a multiple of 3, so base64 pads only the last part.
	partBytes = 3 << 12
	// partRoom holds an encoded part, which is at most three times as long, and the punctuation and numbers around it.
	partRoom = 3*partBytes + 128
)

// Writer writes records as JSON Lines that are safe to show on a terminal. It encodes them straight into its buffer:
// encoding/json would copy and scan each value several times, which takes longer than the cluster needs to read it.
type Writer struct{ *bufio.Writer }

// NewWriter returns a Writer, which the caller must flush.
func NewWriter(w io.Writer) Writer { return Writer{bufio.NewWriterSize(w, 256<<10)} }

// Record writes one line.
func (w Writer) Record(r Record) error {
	b := w.appendField(append(w.next(nil), '{'), "key", r.Key, isText(r.Key))
	if !r.Deleted {
		b = w.appendField(append(b, ','), "value", r.Value, isText(r.Value))
	}
	if r.Flags != 0 {
		b = strconv.AppendUint(append(b, `,"flags":`...), uint64(r.Flags), 10)
	}
	if r.Expires != 0 {
		b = strconv.AppendInt(append(b, `,"expires":`...), r.Expires, 10)
	}
	if r.Deleted {
		b = append(b, `,"deleted":true`...)
	}
	_, err := w.Write(append(b, "}\n"...))
	return err
}

// Key writes one line with only a key, which is in base64 if encode is set or if it is not text.
func (w Writer) Key(key []byte, encode bool) error {
	b := w.appendField(append(w.next(nil), '{'), "key", key, !encode && isText(key))
	_, err := w.Write(append(b, "}\n"...))
	return err
}

// next writes b, and returns an empty slice of the buffer with partRoom. The buffer keeps a failure, and returns it
// from the write that ends the line.
func (w Writer) next(b []byte) []byte {
	if _, _ = w.Write(b); w.Available() < partRoom {
		_ = w.Flush()
	}
	return w.AvailableBuffer()
}

// appendField continues the line in b with data, as text or in base64. It returns the part that is still unwritten.
func (w Writer) appendField(b []byte, name string, data []byte, text bool) []byte {
	if b = append(append(b, '"'), name...); !text {
		b = append(b, "_base64"...)
	}
	b = append(b, `":"`...)
	for len(data) > 0 {
		n := min(len(data), partBytes)
		if text {
			for n < len(data) && !utf8.RuneStart(data[n]) {
				n--
			}
			b = appendEscaped(w.next(b), data[:n])
		} else {
			b = base64.StdEncoding.AppendEncode(w.next(b), data[:n])
		}
		data = data[n:]
	}
	return append(b, '"')
}

func isText(b []byte) bool {
	for _, c := range b {
		if c < ' ' && c != '\n' && c != '\r' && c != '\t' || c == 0x7f {
			return false
		}
	}
	// Escapes at most double the text, or triple it if it has hidden characters.
	fits := len(b) <= MaxValue/3 || len(b) <= MaxValue/2 && !bytes.ContainsFunc(b, oneline.Hidden)
	return fits && utf8.Valid(b)
}

// shortEscapes has the letter that follows the backslash, for each ASCII character of a text that needs one.
var shortEscapes = [utf8.RuneSelf]byte{'"': '"', '\\': '\\', '\n': 'n', '\r': 'r', '\t': 't'}

// appendEscaped appends whole characters of a text that isText accepts, as the inside of a JSON string.
func appendEscaped(b, text []byte) []byte {
	for len(text) > 0 {
		plain := 0
		for plain < len(text) && text[plain] < utf8.RuneSelf && shortEscapes[text[plain]] == 0 {
			plain++
		}
		b, text = append(b, text[:plain]...), text[plain:]
		r, size := utf8.DecodeRune(text)
		switch {
		case size == 1:
			b = append(b, '\\', shortEscapes[r])
		case oneline.Hidden(r):
			var units [2]uint16
			for _, unit := range utf16.AppendRune(units[:0], r) {
				b = fmt.Appendf(b, `\u%04x`, unit)
			}
		default:
			b = append(b, text[:size]...)
		}
		text = text[size:]
	}
	return b
}
