package secure

import (
	"regexp"
	"strings"
)

var (
	// expression matches what a shell, a template or the reader of a manual was meant to replace.
	expression = regexp.MustCompile("\\$\\(.+\\)|\\$\\{.+\\}|" +
		"^(`.+`|<\\(.+\\)|<.+>|\\{\\{.+\\}\\}|%\\w+%|\\$[A-Z_]+(/.*)?)$")
	// path matches the paths that cannot be base64, which has slashes but no dots.
	path = regexp.MustCompile(`^(@|file:)?(~[\w./-]*/[\w./-]+|[\w./-]*(/[\w-]*\.|\.[\w-]*/)[\w./-]+|` +
		`[\w.-]+\.(token|secret|txt|key))$`)
	absolute = regexp.MustCompile(`^(@|file:)?/[\w/-]+$`)
)

// Placeholder returns what a token or password appears to be instead of a secret, or "" if it may be one.
func Placeholder(secret string) string {
	// One in 64 random base64 strings starts with a slash, but it has capitals and digits too.
	random := secret != strings.ToLower(secret) && strings.ContainsAny(secret, "0123456789")
	switch {
	case expression.MatchString(secret):
		return "an expression that was not expanded"
	case path.MatchString(secret) || absolute.MatchString(secret) && !random:
		return "a file's path"
	}
	return ""
}
