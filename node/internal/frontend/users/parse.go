package users

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/sync/semaphore"

	"kai/node/record"
)

const (
	ruleReadOnly = "read-only"
	rulePrefix   = "prefix"
	ruleReads    = "reads"
	ruleErrors   = "errors"
	ruleLimit    = "limit"
	ruleHashed   = "hashed"

	blank = " \t"
	forms = `write "USER:PASSWORD", "hashed USER HASH", "read-only USER", "prefix USER PREFIX", ` +
		`"reads USER nearest", "errors USER close" or "limit USER KIND AMOUNT"`
)

var (
	errAmbiguous   = errors.New("is ambiguous: it may be a rule, or a user with a password; " + forms)
	errUnknownUser = errors.New("has a rule for a user who has no password; correct the name or remove the rule")
)

// Parse reads memcached's user:password lines, and Kai's rules and comments:
//
//	app:secret
//	# a comment
//	read-only app
//	prefix app session:
//	reads app nearest
//	errors app close
//	limit app connections 100
//	hashed other pbkdf2-sha256:ITERATIONS:SALT:KEY
//
// A rule or comment has a space before any colon. No such line is a usable entry for memcached, whose clients end the
// name at the first space. Anything unclear is an error, because ignoring a rule would grant access. Errors name the
// line and never quote a password.
func Parse(text []byte) (*Table, error) {
	if bytes.IndexByte(text, 0) >= 0 {
		return nil, errors.New("the file is binary or UTF-16; save it as UTF-8")
	}
	t := &Table{byName: map[string]*User{}, cores: newCores()}
	lines := splitLines(text)
	for _, pass := range []func(int, string) error{t.readPassword, t.readRule} { // a rule may precede its user
		for i, line := range lines {
			if err := pass(i+1, line); err != nil {
				return nil, fmt.Errorf("line %d %w", i+1, explain(err, line, lines))
			}
		}
	}
	if len(t.byName) == 0 {
		return nil, errors.New("the file has no user; add a USER:PASSWORD line")
	}
	t.digest = t.computeDigest()
	return t, nil
}

// readPassword is the first pass over a line, which adds the users.
func (t *Table) readPassword(_ int, line string) error {
	switch {
	case isComment(line):
	case isHashed(line):
		return t.addHash(line)
	case isEntry(line):
		return t.addEntry(line)
	}
	return nil
}

// readRule is the second pass over a line, which adds the rules and looks for mistakes.
func (t *Table) readRule(number int, line string) error {
	switch {
	case isComment(line):
		t.warn(number, t.reviewComment(line))
		return nil
	case isHashed(line):
	case !isEntry(line):
		if err := t.addRule(number, line); err != nil {
			return err
		}
	case t.resemblesRule(line):
		return errAmbiguous
	default:
		_, password, _ := strings.Cut(line, ":")
		t.warn(number, t.reviewPassword(password))
	}
	t.warn(number, reviewCharacters(line))
	return nil
}

// splitLines also ends a line at a lone CR, where memcached ends a password.
func splitLines(text []byte) []string {
	unix := strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(text))
	lines := strings.Split(unix, "\n")
	for i := range lines {
		lines[i] = strings.TrimPrefix(lines[i], "\ufeff") // joined files may each have a byte order mark
	}
	return lines
}

func isEntry(line string) bool {
	name, _, ok := strings.Cut(line, ":")
	return ok && !strings.ContainsAny(name, blank)
}

func isComment(line string) bool {
	trimmed := strings.TrimLeft(line, blank)
	return trimmed == "" || trimmed[0] == '#' && !isEntry(line)
}

func (t *Table) addEntry(line string) error {
	name, password, _ := strings.Cut(line, ":")
	switch {
	case name == "" || password == "":
		return errors.New("has an empty user name or password; " + forms)
	case name[0] == '#':
		return errors.New("is ambiguous: memcached reads it as a user whose name starts with #; " +
			"put a space after # to make it a comment, or rename the user")
	case strings.ContainsFunc(name, unicode.IsSpace) || isRuleName(strings.TrimSpace(password)):
		return errAmbiguous
	case len(line) > MaxCredential:
		return fmt.Errorf("is longer than %d bytes; use a shorter password", MaxCredential)
	}
	u := t.add(name)
	digest := digestOf([]byte(name), []byte(password))
	u.passwords = append(u.passwords, digest)
	t.logins, t.owners = append(t.logins, digest), append(t.owners, u)
	return nil
}

// add returns the user of that name, and creates it if necessary.
func (t *Table) add(name string) *User {
	if t.byName[name] == nil {
		name = strings.Clone(name) // a substring would keep all passwords in memory
		account := &Account{refusals: map[string]refusals{}}
		t.byName[name] = &User{Name: name, Account: account, turn: semaphore.NewWeighted(1)}
	}
	return t.byName[name]
}

func isRuleName(word string) bool {
	return slices.Contains([]string{ruleReadOnly, "readonly", "read_only", rulePrefix}, strings.ToLower(word))
}

// resemblesRule reports whether an entry is probably a rule with a colon. A user may be called readonly, unless the
// password looks like the rest of a rule.
func (t *Table) resemblesRule(entry string) bool {
	name, password, _ := strings.Cut(entry, ":")
	if name = strings.ToLower(name); name == ruleReadOnly || name == rulePrefix {
		return true
	}
	words := strings.FieldsFunc(password, func(r rune) bool { return r == ':' || r == ',' })
	return isRuleName(name) && (strings.ContainsAny(password, blank) ||
		slices.ContainsFunc(words, func(word string) bool { return t.byName[word] != nil }))
}

// commentAfterPrefix matches a prefix, which may contain #, and a comment behind it.
var commentAfterPrefix = regexp.MustCompile(`^("([^"\\]|\\.)*"|[^" \t]+)[ \t]+#`)

func (t *Table) addRule(number int, line string) error {
	rule, rest := cutWord(line)
	name, rest := cutWord(rest)
	u := t.byName[name]
	switch {
	case !slices.Contains([]string{ruleReadOnly, rulePrefix, ruleReads, ruleErrors, ruleLimit}, rule):
		return errors.New("is neither a user nor a rule; " + forms + ", with no space in or before a user's name")
	case u == nil:
		return errUnknownUser
	case rule != rulePrefix && strings.Contains(rest, "#"), rule == rulePrefix && commentAfterPrefix.MatchString(rest):
		return errors.New("has a comment after its rule; move the comment to its own line")
	case rule == ruleLimit:
		warning, err := u.addLimit(rest)
		t.warn(number, warning)
		return err
	case rule == ruleErrors:
		return u.setErrors(rest)
	case rule == ruleReadOnly && rest != "":
		return errors.New(`has text after the user; write "read-only USER", with one rule on each line`)
	case rule == ruleReadOnly:
		u.ReadOnly = true
		return nil
	case rule == ruleReads && rest != ReadsNearest && rest != ReadsQuorum:
		return errors.New(`has no valid kind of reads; write "reads USER nearest" or "reads USER quorum"`)
	case rule == ruleReads && u.Reads != "" && u.Reads != rest:
		return errors.New("contradicts an earlier rule for the user's reads; remove one of them")
	case rule == ruleReads:
		u.Reads, t.nearest = strings.Clone(rest), t.nearest || rest == ReadsNearest
		return nil
	}
	prefix, err := parsePrefix(rest)
	u.prefixes = append(u.prefixes, []byte(prefix))
	return err
}

func (u *User) setErrors(value string) error {
	switch {
	case value != errorsClose && value != errorsReply:
		return errors.New(`has no valid handling of errors; write "errors USER close" or "errors USER reply"`)
	case u.onError != "" && u.onError != value:
		return errors.New("contradicts an earlier rule for the user's errors; remove one of them")
	}
	u.onError = strings.Clone(value)
	return nil
}

func cutWord(text string) (word, rest string) {
	text = strings.Trim(text, blank)
	if i := strings.IndexAny(text, blank); i >= 0 {
		return text[:i], strings.TrimLeft(text[i:], blank)
	}
	return text, ""
}

// parsePrefix accepts one word, or a string with Go's quotes and escapes.
func parsePrefix(text string) (prefix string, err error) {
	switch prefix = text; {
	case strings.HasPrefix(text, `"`):
		if prefix, err = strconv.Unquote(text); err != nil {
			return "", errors.New(`has an invalid quoted prefix; close the quotes, and write \" and \\ inside them`)
		}
	case strings.ContainsAny(text, blank+"*,'“”‘’"):
		return "", errors.New("has a prefix with a space, *, comma or quote; write one literal prefix on each line, " +
			"in double quotes if that character is part of it")
	}
	if prefix == "" || len(prefix) > record.MaxKey {
		return "", fmt.Errorf(`needs a prefix of 1 to %d bytes; write "prefix USER PREFIX"`, record.MaxKey)
	}
	return prefix, nil
}

// Credential returns the only USER:PASSWORD line of a client's file or variable.
func Credential(text []byte) (name, password string, err error) {
	lines := slices.DeleteFunc(splitLines(text), isComment)
	if len(lines) != 1 || !isEntry(lines[0]) || bytes.IndexByte(text, 0) >= 0 {
		return "", "", errors.New("must hold exactly one USER:PASSWORD line, as plain text")
	}
	name, password, _ = strings.Cut(lines[0], ":")
	return name, password, nil
}
