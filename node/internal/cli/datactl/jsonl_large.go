package datactl

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"unicode/utf8"

	"kai/node/internal/base/oneline"
)

// partBytes is the longest value that is encoded at once. Encoding takes several times a value's size in memory.
const partBytes = 1 << 20

// largeRecord writes the same line as Record, and encodes the value in parts.
func (w Writer) largeRecord(j jsonRecord, value []byte) error {
	var buf bytes.Buffer
	encoder := json.NewEncoder(oneline.JSONWriter{To: &buf})
	encoder.SetEscapeHTML(false)
	text := isText(value)
	if text {
		j.Value = new("")
	} else {
		j.ValueBase64 = new("")
	}
	if err := encoder.Encode(j); err != nil {
		return err
	}
	frame := buf.String()
	gap := bytes.LastIndex(buf.Bytes(), []byte(`""`)) + 1 // only numbers follow the value
	_, err := w.WriteString(frame[:gap])
	for len(value) > 0 && err == nil {
		n := min(len(value), partBytes/3*3) // base64 pads only the last part
		buf.Reset()
		if text {
			for n < len(value) && !utf8.RuneStart(value[n]) {
				n--
			}
			err = encoder.Encode(string(value[:n]))
		} else {
			err = encoder.Encode(base64.StdEncoding.EncodeToString(value[:n]))
		}
		if err == nil {
			_, err = w.Write(buf.Bytes()[len(`"`) : buf.Len()-len("\"\n")])
		}
		value = value[n:]
	}
	_, endErr := w.WriteString(frame[gap:])
	return cmp.Or(err, endErr)
}
