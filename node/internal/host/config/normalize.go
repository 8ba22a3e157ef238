package config

import (
	"net"
	"net/netip"
	"reflect"
	"regexp"
	"strings"
	"unicode"

	"kai/node/internal/base/unixsocket"
	"kai/node/internal/host/datadir"
)

const (
	digits = "0123456789"
	quotes = `"'“”‘’`
)

var (
	quoted        = regexp.MustCompile(`^(?:"([^"]*)"|'([^']*)'|“([^”]*)”|‘([^’]*)’)$`)
	inlineComment = regexp.MustCompile(`\s+#.*`)
	variableRef   = regexp.MustCompile(`\$([A-Za-z_]\w*|\{\w+\}|\(\w+\))`)
)

// Clean removes what env files and copy-and-paste leave around a value: white space, CR, a byte order mark, and
// matching quotes.
func Clean(value string) string {
	for value = trim(value); quoted.MatchString(value); {
		value = trim(quoted.ReplaceAllString(value, "$1$2$3$4"))
	}
	return value
}

// trim removes surrounding white space and invisible format characters.
func trim(s string) string {
	return strings.TrimFunc(s, func(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) })
}

// syntaxHint names shell syntax that an env file passed through literally in a cleaned value.
func syntaxHint(value string) (cause, fix string) {
	switch {
	case inlineComment.MatchString(value):
		return "includes a trailing # comment", "move the comment to its own line"
	case variableRef.MatchString(value):
		return "includes a $variable that was not expanded", "replace it with its value"
	case strings.Trim(value, quotes) != value:
		return "has a stray quote", "remove it"
	}
	return "", ""
}

// normalize fills l.values with the forms that the parsers accept.
func (l *loader) normalize() {
	for _, field := range fields {
		variable := field.Tag.Get("env")
		raw, fallback := l.environ[variable], field.Tag.Get("envDefault")
		value := Clean(raw)
		switch {
		case raw != "" && field.Name == "DataDir":
			value = l.path(variable, raw, fallback, datadir.HoldsNode)
		case value == "":
			continue
		case field.Name == "BackupURL":
			value = l.bucketURL(raw)
		case field.Name == "Advertise":
			value = strings.Trim(value, "[]")
		case field.Type == reflect.TypeFor[ListenAddr]():
			value = l.listenAddrs(variable, value, fallback)
		case strings.HasSuffix(variable, "_RATE"):
			value = perSecond.ReplaceAllString(value, "$1")
		}
		l.values[variable], l.sources[variable] = value, sourceEnv
	}
	for _, field := range fields {
		if isSecret(field) {
			l.readSecretFile(field.Tag.Get("env"))
		}
	}
}

// listenAddrs cleans each address of a list, and completes those of TCP.
func (l *loader) listenAddrs(variable, value, fallback string) string {
	parts := strings.Split(value, ",")
	for i := range parts {
		parts[i] = trim(parts[i])
		_, isSocket := unixsocket.Path(parts[i])
		if !isSocket && parts[i] != "" {
			parts[i] = l.listenAddr(variable, parts[i], fallback)
		}
	}
	return strings.Join(parts, ",")
}

// listenAddr completes a bare port or host from the default address, so a bare port never exposes a listener.
func (l *loader) listenAddr(variable, value, fallback string) string {
	defaultHost, defaultPort, _ := net.SplitHostPort(fallback)
	for _, scheme := range []string{"tcp://", "http://"} {
		if rest, ok := strings.CutPrefix(value, scheme); ok && rest != "" {
			value = strings.TrimSuffix(rest, "/")
		}
	}
	if strings.Trim(value, digits) == "" {
		addr := net.JoinHostPort(defaultHost, value)
		l.warn(variable, "has no host, so it accepts local connections only",
			"use :"+value+" for all interfaces, or "+addr+" to confirm")
		return addr
	}
	host := strings.Trim(value, "[]")
	if ip, err := netip.ParseAddr(host); err == nil && !strings.Contains(ip.Zone(), "]") || !strings.Contains(value, ":") {
		return net.JoinHostPort(host, defaultPort)
	}
	return value
}
