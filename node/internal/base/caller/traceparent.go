package caller

import (
	"bytes"
	"encoding/hex"
)

// Parent is the application's span that an operation belongs to.
type Parent struct {
	Trace   [16]byte
	Span    [8]byte
	Sampled bool
}

// traceparentLength is the length of VERSION-TRACE-SPAN-FLAGS.
const traceparentLength = 2 + 1 + 32 + 1 + 16 + 1 + 2

// ParseTraceparent reads a W3C traceparent value. Unlike OpenTelemetry's propagator it does not allocate.
func ParseTraceparent(text []byte) (p Parent, ok bool) {
	if len(text) < traceparentLength || text[2] != '-' || text[35] != '-' || text[52] != '-' {
		return Parent{}, false
	}
	var version, flags [1]byte
	ok = decode(version[:], text[:2]) && decode(p.Trace[:], text[3:35]) && decode(p.Span[:], text[36:52]) &&
		decode(flags[:], text[53:55])
	// Only later versions may append fields.
	ends := len(text) == traceparentLength || version[0] > 0 && text[traceparentLength] == '-'
	if !ok || !ends || version[0] == 0xff || p.Trace == [16]byte{} || p.Span == [8]byte{} {
		return Parent{}, false
	}
	p.Sampled = flags[0]&1 != 0
	return p, true
}

// decode accepts lower-case hexadecimal digits only, as the standard requires.
func decode(to, text []byte) bool {
	_, err := hex.Decode(to, text)
	return err == nil && !bytes.ContainsAny(text, "ABCDEF")
}
