package bundle

import (
	"regexp"
	"strings"
)

// userInfo matches the credentials of a URL, also of one that is percent-encoded within another.
var userInfo = regexp.MustCompile(`(?i)(://|%3A%2F%2F)[^\s"/]+(@|%40)`)

// redact removes credentials from the URLs in a text file. Nodes mask their secrets themselves, but release 0.1.0 shows
// its bucket's URL in full.
func redact(path string, data []byte) []byte {
	if strings.HasSuffix(path, ".pprof") {
		return data
	}
	return userInfo.ReplaceAll(data, []byte("${1}redacted${2}"))
}
