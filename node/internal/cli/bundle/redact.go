package bundle

import (
	"regexp"
	"strings"
)

// userInfo matches the credentials of a URL, also of one that is percent-encoded within another.
var userInfo = regexp.MustCompile(`(?i)(://|%3A%2F%2F)[^\s"/]+(@|%40)`)

// redact removes credentials from the URLs in a text file. Nodes mask their own secrets, but an error of a library may
// quote a URL in full.
func redact(path string, data []byte) []byte {
	if strings.HasSuffix(path, ".pprof") {
		return data
	}
	return userInfo.ReplaceAll(data, []byte("${1}redacted${2}"))
}
