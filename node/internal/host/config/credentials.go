package config

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"kai/node/internal/base/secure"
	"kai/node/internal/frontend/users"
)

const adminToken, readToken, authFile = "KAI_ADMIN_TOKEN", "KAI_ADMIN_READ_TOKEN", "KAI_AUTH_FILE"

// Credentials are the tokens and users that a node accepts at the moment. No method reads a file.
type Credentials struct {
	admin, read func() *tokenList
	users       func() *users.Table // nil without KAI_AUTH_FILE
}

// tokenList is one version of a variable's tokens.
type tokenList struct {
	Tokens
	variable string // that the operator has set
	warnings []Fault
}

// Credentials combines the admin port's tokens with the users of ClientSecurity, which may be nil. Tokens from a file
// follow it while files runs.
func (c Config) Credentials(files *secure.Watcher, table func() *users.Table) (all Credentials, err error) {
	all.users = table
	if all.admin, err = watchTokens(files, adminToken, c.AdminTokenFile, c.AdminToken); err != nil {
		return all, err
	}
	all.read, err = watchTokens(files, readToken, c.AdminReadTokenFile, c.AdminReadToken)
	return all, err
}

func watchTokens(files *secure.Watcher, variable, path string, loaded Tokens) (func() *tokenList, error) {
	if path != "" {
		variable += "_FILE"
	}
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() { // a pipe can be read only once
		list := reviewTokens(variable, loaded)
		return func() *tokenList { return &list }, nil
	}
	watched, err := secure.Watch(func(contents [][]byte) (list tokenList, never time.Time, err error) {
		lines, err := parseKeys(contents[0], true)
		if err != nil {
			return list, never, fmt.Errorf("%w; write one token on each line", err)
		}
		var tokens Tokens
		if err := tokens.UnmarshalText([]byte(strings.Join(lines, ","))); err != nil {
			return list, never, fmt.Errorf("the text in the file %w; use the output of kai keygen", err)
		}
		return reviewTokens(variable, tokens), never, nil
	}, secure.File{Variable: variable, Path: path})
	if err != nil {
		return nil, err
	}
	files.Add(watched)
	return watched.Get, nil
}

// reviewTokens finds the tokens that were probably meant to be replaced by a secret.
func reviewTokens(variable string, tokens Tokens) tokenList {
	list := tokenList{Tokens: tokens, variable: variable}
	fix := "use the output of kai keygen"
	if !strings.HasSuffix(variable, "_FILE") {
		fix = "to read the token from a file, set " + variable + "_FILE instead; otherwise " + fix
	}
	for i, token := range tokens.Reveal() {
		placeholder := secure.Placeholder(token)
		if placeholder == "" && exists(token) {
			placeholder = "a file's path"
		}
		if placeholder != "" {
			problem := fmt.Sprintf("token %d looks like %s, and that text itself grants access", i+1, placeholder)
			list.warnings = append(list.warnings, Fault{variable, masked, problem, fix})
		}
	}
	return list
}

// Tokens returns the admin and the read tokens. The caller must not change the slices.
func (c Credentials) Tokens() (admin, read []string) { return c.admin().Reveal(), c.read().Reveal() }

// Warnings lists the tokens and passwords that are accepted, but are probably mistakes. It quotes none of them.
func (c Credentials) Warnings() []Fault {
	admin, read := c.admin(), c.read()
	all := slices.Concat(admin.warnings, read.warnings)
	if admin.overlaps(read.Tokens) { // Load refuses this, so a file has changed
		all = append(all, Fault{read.variable, masked,
			"a token is also in " + admin.variable + ", so it can only read, and the node could not restart",
			"remove it from one of them"})
	}
	if c.users != nil {
		for _, w := range c.users().Warnings() {
			all = append(all, Fault{authFile, masked, fmt.Sprintf("line %d %s", w.Line, w.Problem), w.Fix})
		}
	}
	return all
}

// Digests returns a digest of each kind of credential that is set, by variable. They allow offline guessing, and must
// not leave the process.
func (c Credentials) Digests() map[string][]byte {
	all := map[string][]byte{}
	for variable, list := range map[string]*tokenList{adminToken: c.admin(), readToken: c.read()} {
		if list.IsSet() {
			digest := secure.DigestOfSet(list.Reveal())
			all[variable] = digest[:]
		}
	}
	if c.users != nil {
		digest := c.users().Digest()
		all[authFile] = digest[:]
	}
	return all
}
