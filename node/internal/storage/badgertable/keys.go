package badgertable

import (
	"regexp"
	"strings"
)

// printedKeys matches the ways in which Badger prints keys in its messages, errors and panics.
var printedKeys = regexp.MustCompile(strings.Join([]string{
	`\[\d+( \d+)+\]`,                  // a list of bytes
	`[0-9a-f]{8}  [0-9a-f]{2} .*\|`,   // a line of a hex dump
	`(?i:key)(: |=)"(\\.|[^"\\])*"`,   // a quoted string
	`\b(left|right)=([0-9a-f]{2})+\b`, // hexadecimal
}, "|"))

// hideKeys removes the keys from a text of Badger. Keys may be secrets, and must not reach a log.
func hideKeys(text string) string {
	return printedKeys.ReplaceAllString(strings.TrimSpace(text), "(withheld)")
}

// withoutKeys returns an error that wraps err, which may be nil, and whose text has no keys.
func withoutKeys(err error) error {
	if err == nil || !printedKeys.MatchString(err.Error()) {
		return err
	}
	return keylessError{err}
}

type keylessError struct{ cause error }

func (e keylessError) Error() string { return hideKeys(e.cause.Error()) }
func (e keylessError) Unwrap() error { return e.cause }
