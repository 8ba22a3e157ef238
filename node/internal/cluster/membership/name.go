package membership

import (
	"strings"
	"unicode"
)

// maxName is Linux's limit for a host name, in bytes.
const maxName = 64

// CleanName returns a node's name as it is gossiped: at most 64 bytes of letters, digits, dots and hyphens, with an
// underscore for any other character. Such a name needs no quoting in a terminal, a log or a file name.
func CleanName(name string) string {
	name = strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) || r == '.' || r == '-' {
			return r
		}
		return '_'
	}, name)
	return strings.ToValidUTF8(name[:min(len(name), maxName)], "")
}
