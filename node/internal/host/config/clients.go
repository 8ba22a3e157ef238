package config

import "strings"

// Requirement says whether clients must use a protection or may do without it, as they do while they migrate. The
// zero value requires a protection if it is configured.
type Requirement string

const (
	required Requirement = "required"
	optional Requirement = "optional"
)

// Optional reports whether clients that do not use the protection are served.
func (r Requirement) Optional() bool { return r == optional }

func (r Requirement) String() string { return string(r) }

// UnmarshalText accepts required (or require, as in KAI_CLUSTER_TLS_MODE) and optional.
func (r *Requirement) UnmarshalText(text []byte) error {
	if strings.EqualFold(string(text), "require") {
		text = []byte(required)
	}
	return oneOf(r, text, required, optional)
}

// Withheld records only whether a secret variable is set. The command that needs the value reads the environment,
// because a password must not be normalized.
type Withheld struct{ set bool }

// UnmarshalText implements encoding.TextUnmarshaler.
func (w *Withheld) UnmarshalText(text []byte) error {
	w.set = len(text) > 0
	return nil
}

func (w Withheld) String() string {
	if w.set {
		return masked
	}
	return ""
}

// checkClients validates the client port's protection. It does not read the files: a node does that when it starts,
// and kai status has to work while one of them is broken.
func (l *loader) checkClients(c *Config) {
	for variable, path := range map[string]*string{
		"KAI_TLS_CERT_FILE": &c.TLSCertFile, "KAI_TLS_KEY_FILE": &c.TLSKeyFile,
		"KAI_TLS_CLIENT_CA_FILE": &c.TLSClientCAFile, "KAI_AUTH_FILE": &c.AuthFile,
		"KAI_CLI_AUTH_FILE": &c.CLIAuthFile, "KAI_CLI_TLS_CA_FILE": &c.CLITLSCAFile,
		"KAI_CLI_TLS_CERT_FILE": &c.CLITLSCertFile, "KAI_CLI_TLS_KEY_FILE": &c.CLITLSKeyFile,
	} {
		switch {
		case *path == "":
		case mayBeContents(*path):
			l.faults = append(l.faults, Fault{variable, masked, "looks like the contents of a file, not its path",
				"put the contents in a file and set its path"})
		default:
			*path = l.path(variable, l.environ[variable], "", exists)
		}
	}
	for _, pair := range [][2]string{
		{"KAI_TLS_CERT_FILE", "KAI_TLS_KEY_FILE"}, {"KAI_TLS_KEY_FILE", "KAI_TLS_CERT_FILE"},
		{"KAI_TLS_CLIENT_CA_FILE", "KAI_TLS_CERT_FILE"},
		{"KAI_CLI_TLS_CERT_FILE", "KAI_CLI_TLS_KEY_FILE"}, {"KAI_CLI_TLS_KEY_FILE", "KAI_CLI_TLS_CERT_FILE"},
	} {
		if l.values[pair[0]] != "" && l.values[pair[1]] == "" {
			l.rejectWith(pair[0], "needs "+pair[1], "set both or neither")
		}
	}
	for mode, file := range map[string]string{
		"KAI_TLS_MODE": "KAI_TLS_CERT_FILE", "KAI_TLS_CLIENT_CERT_MODE": "KAI_TLS_CLIENT_CA_FILE",
		"KAI_AUTH_MODE": "KAI_AUTH_FILE",
	} {
		if l.values[mode] != "" && l.values[file] == "" {
			l.rejectWith(mode, "needs "+file, "set "+file+", or unset "+mode)
		}
	}
	if c.CLITLSName != "" && !isHostName(c.CLITLSName) {
		l.reject("KAI_CLI_TLS_NAME", "is not a DNS name")
	}
	if c.CLIAuth.set && c.CLIAuthFile != "" {
		l.rejectWith("KAI_CLI_AUTH_FILE", "KAI_CLI_AUTH is also set", "set only one of them")
	}
}

// mayBeContents reports whether a path is more likely a PEM block or a user:password line.
func mayBeContents(path string) bool {
	before, _, hasColon := strings.Cut(path, ":")
	return strings.Contains(path, "-----BEGIN") || hasColon && !strings.Contains(before, "/") && !exists(path)
}
