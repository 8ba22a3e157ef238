package discovery

import (
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
	"unicode"
)

const quotes = `"'“”‘’`

var (
	word         = regexp.MustCompile(`([; \t\r\n]*)([^; \t\r\n]+)`)
	knownScheme  = regexp.MustCompile(`(?i)^(static|dns|file|aws|gce):`)
	otherScheme  = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9]*:[A-Za-z/_]`)
	barePath     = regexp.MustCompile(`^(\.{0,2}|~)/`)
	hostName     = regexp.MustCompile(`^\w[\w.-]*$`)
	keyword      = regexp.MustCompile(`(?i)^(static|dns|file|aws|gce|auto|none|null|true|false|yes|no|on|off)$`)
	listBrackets = strings.NewReplacer(`["`, " ", `"]`, " ", `['`, " ", `']`, " ")
)

// split divides a specification into sources that each begin with a lower-case scheme. A word without a scheme
// continues the previous source if it can, and is otherwise a path or a host list.
func split(spec string) (sources []string) {
	for _, match := range word.FindAllStringSubmatch(spec, -1) {
		gap, text := match[1], match[2]
		previous := ""
		if len(sources) > 0 && !strings.Contains(gap, ";") && text[0] != '#' {
			previous = sources[len(sources)-1]
		}
		switch scheme := knownScheme.FindString(text); {
		case scheme != "":
			sources = append(sources, strings.ToLower(scheme)+text[len(scheme):])
		case strings.HasSuffix(previous, ":"):
			sources[len(sources)-1] += text
		case strings.HasPrefix(previous, "file:") && !strings.Contains(gap, "\n"):
			sources[len(sources)-1] += gap + text
		case previous != "" && (text == "," || strings.Contains(text, "=")):
			sources[len(sources)-1] += "," + text
		case barePath.MatchString(text):
			sources = append(sources, "file:"+text)
		case otherScheme.MatchString(text):
			sources = append(sources, text)
		default:
			sources = append(sources, "static:"+text)
		}
	}
	return sources
}

// parseTargets parses addresses that are separated by commas, semicolons or white space, and may be quoted.
func parseTargets(list string) (targets []target, err error) {
	separator := func(r rune) bool {
		return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) || strings.ContainsRune(",;"+quotes, r)
	}
	for one := range strings.FieldsFuncSeq(listBrackets.Replace(list), separator) {
		host, port, err := hostPort(one)
		if err != nil {
			return nil, err
		}
		targets = append(targets, target{host, port})
	}
	return targets, nil
}

// hostPort parses host or host:port without resolving the host.
func hostPort(s string) (host string, port uint16, err error) {
	if host, number, err := net.SplitHostPort(s); err == nil && host != "" {
		n, err := strconv.ParseUint(number, 10, 16)
		if err != nil || n == 0 {
			return "", 0, fmt.Errorf("%q: the port must be a number from 1 to 65535", s)
		}
		return host, uint16(n), nil
	}
	if a, err := netip.ParseAddrPort(s + ":1"); err == nil {
		return a.Addr().String(), defaultPort, nil
	}
	problem := "is not host:port"
	switch {
	case s != "" && strings.Trim(s, "0123456789") == "":
		problem = "is a port without a host"
	case keyword.MatchString(s):
		problem = "is ambiguous: without a port it may be a keyword or a host name"
	case strings.Contains(s, "::") && s[0] != '[':
		problem = "is ambiguous: an IPv6 address needs brackets to separate it from the port"
	case hostName.MatchString(s):
		return s, defaultPort, nil
	}
	return "", 0, fmt.Errorf("%q %s; use for example 10.0.0.7:11213, [fd00::7]:11213 or kai-1.example", s, problem)
}
