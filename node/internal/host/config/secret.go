package config

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"unicode/utf8"

	"kai/node/internal/base/textfile"
)

// Secret holds bytes that no format verb, logger or encoder shows.
type Secret struct {
	raw    []byte
	others [][]byte
}

// Bytes are the decoded bytes, nil when none were given. The caller must not change them.
func (s Secret) Bytes() []byte { return s.raw }

// Others are the keys after the first in a comma-separated list. The caller must not change them.
func (s Secret) Others() [][]byte { return s.others }

// UnmarshalText accepts base64, standard or URL, with or without padding, or a comma-separated list of such keys.
func (s *Secret) UnmarshalText(text []byte) error {
	text, rest, listed := bytes.Cut(text, []byte(","))
	if s.others = nil; listed {
		var next Secret
		if err := next.UnmarshalText(rest); err != nil {
			return err
		}
		s.others = append([][]byte{next.raw}, next.others...)
	}
	plain := strings.TrimRight(Clean(string(text)), "=")
	raw, err := base64.RawStdEncoding.DecodeString(plain)
	if err != nil {
		raw, err = base64.RawURLEncoding.DecodeString(plain)
	}
	if err != nil {
		return errors.New("is not base64")
	}
	s.raw = raw
	return nil
}

const masked = "(secret)"

func (s Secret) String() string {
	if len(s.raw) == 0 {
		return ""
	}
	return masked
}

// Format implements fmt.Formatter, for all verbs: %d would otherwise print the bytes.
func (s Secret) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(s.String())) }

// MarshalText implements encoding.TextMarshaler.
func (s Secret) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// LogValue implements slog.LogValuer.
func (s Secret) LogValue() slog.Value { return slog.StringValue(s.String()) }

// Secrets is a comma-separated list of secrets.
type Secrets []Secret

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *Secrets) UnmarshalText(text []byte) error {
	*s = nil
	if len(text) == 0 {
		return nil
	}
	for one := range bytes.SplitSeq(text, []byte(",")) {
		var secret Secret
		if err := secret.UnmarshalText(one); err != nil {
			return err
		}
		*s = append(*s, secret)
	}
	return nil
}

func (s Secrets) String() string {
	return strings.Join(slices.Repeat([]string{masked}, len(s)), ",")
}

// readSecretFile sets variable from the file that variable_FILE names, if any.
func (l *loader) readSecretFile(variable string) {
	fileVariable := variable + "_FILE"
	if l.values[fileVariable] == "" {
		return
	}
	if l.values[variable] != "" {
		l.rejectWith(fileVariable, variable+" is also set", "set only one of them")
		return
	}
	path := l.path(fileVariable, l.environ[fileVariable], "", exists)
	keys, err := readKeys(path, isTokens(fieldOf(variable)))
	if err != nil {
		l.reject(fileVariable, err.Error())
		return
	}
	l.values[fileVariable], l.values[variable], l.sources[variable] = path, strings.Join(keys, ","), sourceFile
}

const maxKeyFileBytes = 4096

// readKeys reads and parses a key file. Errors omit the path, which may be a misplaced key.
func readKeys(path string, tokens bool) ([]string, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("cannot open the file: %w", errors.Unwrap(err))
	}
	defer f.Close() //nolint:errcheck // read only
	text, err := io.ReadAll(io.LimitReader(textfile.NewReader(f), maxKeyFileBytes+1))
	if err != nil {
		return nil, fmt.Errorf("cannot read the file: %w", errors.Unwrap(err))
	}
	return parseKeys(text, tokens)
}

// parseKeys returns the lines of a key file without comments. Tokens may contain #, so in a file of tokens a comment
// starts a line or follows white space.
func parseKeys(text []byte, tokens bool) (keys []string, err error) {
	switch {
	case len(text) > maxKeyFileBytes:
		return nil, fmt.Errorf("the file is larger than %d bytes", maxKeyFileBytes)
	case !utf8.Valid(text):
		return nil, errors.New("the file is binary, not plain text")
	}
	for line := range strings.FieldsFuncSeq(string(text), func(r rune) bool { return r == '\r' || r == '\n' }) {
		if tokens {
			line = inlineComment.ReplaceAllString(" "+trim(line), "")
		} else {
			line, _, _ = strings.Cut(line, "#")
		}
		if line = Clean(line); line != "" {
			keys = append(keys, line)
		}
	}
	if len(keys) == 0 { // must not silently disable encryption
		return nil, errors.New("the file is empty")
	}
	return keys, nil
}

// looksLikeKey reports whether the value of a *_FILE variable may be the secret itself.
func looksLikeKey(value string) bool {
	var keys Secrets
	if keys.UnmarshalText([]byte(value)) != nil || len(keys) == 0 {
		return false
	}
	size := len(keys[0].raw)
	return slices.Contains(gossipKeySizes, size) || size > ClusterSecretBytes && !exists(value)
}
