package datactl

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

const (
	// maxLine holds the largest value in base64. Text that would take more is written in base64.
	maxLine = MaxValue/3*4 + 4096
	// lastExpiry is the end of 2104. The memcache protocol takes later times for negative ones.
	lastExpiry = 4_260_211_199
)

// jsonRecord is one line of the format in docs/import-export.md.
type jsonRecord struct {
	Key         *string `json:"key,omitempty"`
	KeyBase64   *string `json:"key_base64,omitempty"`
	Value       *string `json:"value,omitempty"`
	ValueBase64 *string `json:"value_base64,omitempty"`
	Flags       uint32  `json:"flags,omitempty"`
	Expires     int64   `json:"expires,omitempty"`
}

// Writer writes records as JSON Lines.
type Writer struct {
	*bufio.Writer
	encoder *json.Encoder
}

// NewWriter returns a Writer, which the caller must flush.
func NewWriter(w io.Writer) Writer {
	buffer := bufio.NewWriterSize(w, 256<<10)
	encoder := json.NewEncoder(buffer)
	encoder.SetEscapeHTML(false)
	return Writer{buffer, encoder}
}

// Record writes one line.
func (w Writer) Record(r Record) error {
	j := jsonRecord{Flags: r.Flags, Expires: r.Expires}
	j.Key, j.KeyBase64 = textOrBase64(r.Key)
	j.Value, j.ValueBase64 = textOrBase64(r.Value)
	return w.encoder.Encode(j)
}

func textOrBase64(b []byte) (text, encoded *string) {
	control := func(r rune) bool { return r < ' ' && r != '\n' && r != '\r' && r != '\t' || r == 0x7f }
	if len(b) <= MaxValue/2 && utf8.Valid(b) && !bytes.ContainsFunc(b, control) { // escapes at most double it
		return new(string(b)), nil
	}
	return nil, new(base64.StdEncoding.EncodeToString(b))
}

// ReadLines calls yield with each line that is not blank: with its number, and its record or what is wrong with it.
// A byte order mark is skipped, and selects UTF-16 if it is that encoding's.
func ReadLines(r io.Reader, yield func(line int64, r Record, bad error) error) error {
	lines := bufio.NewScanner(transform.NewReader(r, unicode.BOMOverride(transform.Nop)))
	lines.Buffer(make([]byte, 256<<10), maxLine)
	var number int64
	for lines.Scan() {
		number++
		line := bytes.TrimSpace(bytes.TrimPrefix(lines.Bytes(), []byte("\ufeff"))) // files may have been concatenated
		if number == 1 && bytes.HasPrefix(line, []byte("\x1f\x8b")) {
			return errors.New("the input is compressed with gzip; use: gunzip -c FILE | kai import -")
		}
		if len(line) == 0 {
			continue
		}
		record, bad := parseLine(line)
		if err := yield(number, record, bad); err != nil {
			return err
		}
	}
	if errors.Is(lines.Err(), bufio.ErrTooLong) {
		return fmt.Errorf("line %d is longer than the largest value allows; write one JSON object per line", number+1)
	}
	return lines.Err()
}

func parseLine(line []byte) (r Record, err error) {
	switch {
	case line[0] == '[':
		return r, errors.New("a JSON array is not JSON Lines; convert the file with jq -c '.[]'")
	case line[0] != '{':
		return r, errors.New(`not a JSON object; write one object per line, such as {"key":"k","value":"v"}`)
	case !utf8.Valid(line) || hasLoneSurrogate(line): // encoding/json would silently replace either
		return r, errors.New("invalid UTF-8; save the file as UTF-8, and put binary data in value_base64")
	}
	var j jsonRecord
	decoder := json.NewDecoder(bytes.NewReader(line))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&j); err != nil {
		return r, explainJSON(err)
	}
	if decoder.InputOffset() != int64(len(line)) {
		return r, errors.New("text follows the object; write one object per line, without commas")
	}
	if r.Key, err = decodeField("key", j.Key, j.KeyBase64); err != nil {
		return r, err
	}
	if r.Value, err = decodeField("value", j.Value, j.ValueBase64); err != nil {
		return r, err
	}
	r.Flags, r.Expires = j.Flags, j.Expires
	switch {
	case j.Expires > lastExpiry:
		return r, fmt.Errorf(`"expires" is %d, which is after 2104; give Unix time in seconds, not milliseconds`, j.Expires)
	case j.Expires < 0 || j.Expires > 0 && j.Expires < time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC).Unix():
		return r, fmt.Errorf(`"expires" is %d; give a Unix time, not a duration, or 0 for never`, j.Expires)
	}
	return r, CheckKey(r.Key)
}

// escapes matches a surrogate pair, a lone surrogate, or any other escape.
var escapes = regexp.MustCompile(`(?i)\\ud[89ab]..\\ud[c-f]..|\\ud[89a-f]..|\\.`)

func hasLoneSurrogate(line []byte) bool {
	if !bytes.Contains(line, []byte(`\ud`)) && !bytes.Contains(line, []byte(`\uD`)) {
		return false
	}
	for {
		match := escapes.FindIndex(line)
		if match == nil || match[1]-match[0] == len(`\ud800`) {
			return match != nil
		}
		line = line[match[1]:]
	}
}

func explainJSON(err error) error {
	var mistyped *json.UnmarshalTypeError
	switch {
	case errors.As(err, &mistyped) && mistyped.Field == "flags":
		return errors.New(`"flags" must be a whole number from 0 to 4294967295`)
	case errors.As(err, &mistyped) && mistyped.Field == "expires":
		return errors.New(`"expires" must be a whole number: Unix time in seconds`)
	case errors.As(err, &mistyped):
		return fmt.Errorf("%q must be a string; quote it", mistyped.Field)
	case strings.HasPrefix(err.Error(), "json: unknown field"):
		return fmt.Errorf("%s; the fields are key, key_base64, value, value_base64, flags and expires",
			strings.TrimPrefix(err.Error(), "json: "))
	case errors.Is(err, io.ErrUnexpectedEOF):
		return errors.New("the object is incomplete; the file is truncated, or needs one object per line (jq -c .)")
	}
	return fmt.Errorf("invalid JSON: %w", err)
}

func decodeField(name string, text, encoded *string) ([]byte, error) {
	switch {
	case (text == nil) == (encoded == nil):
		return nil, fmt.Errorf(`give either "%s" or "%[1]s_base64"`, name)
	case text != nil:
		return []byte(*text), nil
	}
	b, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(*encoded, "=\r\n"))
	if err != nil {
		return nil, fmt.Errorf(`"%s_base64" is not standard base64: %w`, name, err)
	}
	return b, nil
}
