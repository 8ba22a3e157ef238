package users

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"kai/node/internal/base/secure"
)

const (
	// shortPassword is the length below which a password is more likely an abbreviated rule than a secret.
	shortPassword = 8
	// A new password is weak with fewer bytes, or fewer different characters, than these.
	strongLength, strongDistinct = 12, 6
	// Smaller limits than these are more likely a missing unit or digit than intended.
	plausibleStorage, plausibleRequests = 1 << 20, 10
	// maxWarnings bounds the warnings about one file. Later lines are reported once the first ones are corrected.
	maxWarnings = 10

	fixGenerate = "use a password from kai keygen"
	fixRule     = `write a rule as "read-only USER" or "prefix USER PREFIX", or ` + fixGenerate
	fixSplit    = "move it to its own line"
)

// Warning describes a valid line that is probably a mistake. It never quotes a password. The zero value is no warning.
type Warning struct {
	Line         int
	Problem, Fix string
}

// Warnings returns the first lines that are probably mistakes. The caller must not change the slice.
func (t *Table) Warnings() []Warning { return t.warnings }

// warn records the first warning about a line. Lines must come in order.
func (t *Table) warn(line int, w Warning) {
	n := len(t.warnings)
	if w.Line = line; w.Problem != "" && n < maxWarnings && (n == 0 || t.warnings[n-1].Line != line) {
		t.warnings = append(t.warnings, w)
	}
}

const (
	// wholeRule matches a rule up to the end of a line. One of its groups is the user.
	wholeRule = `(?:read-only\s+(\S+)|prefix\s+(\S+)\s+(?:\S+|".*")|reads\s+(\S+)\s+(?:nearest|quorum)|` +
		`errors\s+(\S+)\s+(?:close|reply)|limit\s+(\S+)\s+(?:` + limitKinds + `)\s.*)\s*$`
	wholeHash = `hashed\s+\S+\s+pbkdf2-sha256:`
)

var (
	ruleLike = regexp.MustCompile(`(?i)^\s*(r[ow]|read|write|read.?(only|write)|prefix(es)?|limits?)([\s:=,;]|$)`)
	// hashLike matches the formats of crypt(3), htpasswd, LDAP and Django, and Kai's own.
	hashLike = regexp.MustCompile(`(?i)^\s*(\$(2[abxy]?|[1567y]|apr1|argon2\w+|scrypt|pbkdf2[\w-]*)\$|` +
		`\{(s?sha\d*|s?md5|crypt)\}|hashed\s|(\S+[\s:])?pbkdf2[-_]sha)`)
	separator = regexp.MustCompile(`[\s:,]`)

	// These match what follows a password on its line, mostly because a newline was missing when it was appended.
	hashInPassword    = regexp.MustCompile(`\S\s*` + wholeHash)
	ruleInPassword    = regexp.MustCompile(`\S\s*` + wholeRule)
	commentInPassword = regexp.MustCompile(`\S(\s+(#|//|;)|#\s)`)
	// optionInPassword matches a rule that was written as a further field of the entry.
	optionInPassword = regexp.MustCompile(`(?i)\S[\s:,;]+((r[ow]|read.?(only|write))\s*$|prefix[=:]|prefix\s+\S+\s*$|` +
		`(` + limitKinds + `)[\s=:]+\d|reads[\s=:]+(nearest|quorum)|errors[\s=:]+(close|reply))`)

	// A line that was commented out on purpose has a space or a # before it.
	hashInComment = regexp.MustCompile(`[^\s#]` + wholeHash)
	ruleInComment = regexp.MustCompile(`[^\s#]` + wholeRule)
)

// endsWithRule reports whether form, which contains wholeRule, finds a rule for one of the table's users.
func (t *Table) endsWithRule(form *regexp.Regexp, text string) bool {
	return slices.ContainsFunc(form.FindStringSubmatch(text), func(name string) bool { return t.byName[name] != nil })
}

// reviewJoined finds a password that has swallowed what was meant to be another line. All users must have been added.
func (t *Table) reviewJoined(password string) Warning {
	const generatedLength = 44
	switch {
	case hashInPassword.MatchString(password):
		return Warning{Problem: "has a password hash that has become part of the password before it", Fix: fixSplit}
	case t.endsWithRule(ruleInPassword, password) || optionInPassword.MatchString(password):
		return Warning{
			Problem: "has a rule that has become part of the password, and has no effect",
			Fix:     `move it to its own line, in a form such as "read-only USER"`,
		}
	case commentInPassword.MatchString(password):
		return Warning{Problem: "has a comment that has become part of the password", Fix: fixSplit}
	case len(strings.TrimSpace(password)) > generatedLength && Generated(password[:generatedLength]):
		return Warning{Problem: "has text after a generated password, which has become part of it", Fix: fixSplit}
	}
	return Warning{}
}

// reviewPassword finds the mistakes of a USER:PASSWORD line. All users must have been added.
func (t *Table) reviewPassword(password string) Warning {
	switch joined := t.reviewJoined(password); {
	case joined.Problem != "":
		return joined
	case hashLike.MatchString(password):
		return Warning{
			Problem: "looks like a password hash, but that text itself is the password",
			Fix:     "replace the whole line with the output of kai passwd USER",
		}
	case ruleLike.MatchString(password) || t.byName[separator.Split(password, 2)[0]] != nil:
		return Warning{Problem: "looks like a mistyped rule, but is a user with a guessable password", Fix: fixRule}
	}
	w := reviewText(password)
	if w.Problem == "" && len(password) < shortPassword {
		return Warning{Problem: "has a very short password, or is a mistyped rule", Fix: fixRule}
	}
	return w
}

// reviewText finds a password that is probably not the text that clients will send.
func reviewText(password string) Warning {
	switch placeholder := secure.Placeholder(password); {
	case placeholder != "":
		return Warning{Problem: "has a password that looks like " + placeholder, Fix: fixGenerate}
	case Padded(password):
		return Warning{
			Problem: "has white space at the start or end of its password",
			Fix:     "remove it, unless clients send it too",
		}
	case quoted.MatchString(password):
		return Warning{
			Problem: "has quotes that are part of its password",
			Fix:     "remove them, unless clients send them too",
		}
	}
	return Warning{}
}

// Padded reports whether a password starts or ends with white space, which is part of it but invisible in a file.
func Padded(password string) bool { return password != strings.TrimSpace(password) }

// ReviewNewPassword returns the probable mistakes in a password that is about to be hashed, after which no node can
// find them. The warnings have no line.
func ReviewNewPassword(name, password string) (all []Warning) {
	if strings.HasPrefix(password, name+":") {
		all = append(all, Warning{Problem: "has USER: at the start of its password", Fix: "give only the password"})
	}
	if w := cmp.Or(reviewText(password), reviewCharacters(password)); w.Problem != "" {
		all = append(all, w)
	}
	distinct := slices.Compact(slices.Sorted(slices.Values([]rune(password))))
	if len(password) < strongLength || len(distinct) < strongDistinct {
		all = append(all, Warning{Problem: "has a weak password, which can be guessed", Fix: fixGenerate})
	}
	return all
}

// reviewComment finds a line that was appended to a comment without a newline. All users must have been added.
func (t *Table) reviewComment(line string) Warning {
	switch {
	case hashInComment.MatchString(line):
		return Warning{Problem: "has a password hash that has become part of a comment", Fix: fixSplit}
	case t.endsWithRule(ruleInComment, line):
		return Warning{Problem: "has a rule that has become part of a comment, and has no effect", Fix: fixSplit}
	}
	return Warning{}
}

// reviewLimit finds a limit that would stop nearly any application.
func reviewLimit(kind string, n int64) Warning {
	switch {
	case kind == "storage" && n < plausibleStorage:
		return Warning{Problem: fmt.Sprintf("limits storage to only %d bytes", n), Fix: "use a unit such as MiB or GiB"}
	case kind == "requests" && n < plausibleRequests:
		return Warning{
			Problem: fmt.Sprintf("limits requests to only %d per second", n),
			Fix:     "allow for every key of every command",
		}
	case kind == "connections" && n == 1:
		return Warning{Problem: "allows only one connection", Fix: "allow for all pools of the application"}
	}
	return Warning{}
}

// reviewCharacters finds what a web page, a word processor or a terminal leaves in text that was copied from it.
func reviewCharacters(line string) Warning {
	if !strings.ContainsFunc(line, isInvisible) {
		return Warning{}
	}
	return Warning{Problem: "has an invisible character, such as a no-break space", Fix: "type the text again"}
}

func isInvisible(r rune) bool {
	return !strings.ContainsRune(blank, r) && unicode.In(r, unicode.Z, unicode.Cc, unicode.Cf)
}

// explain adds to the error about a line a cause that is hard to see in the file.
func explain(err error, line string, lines []string) error {
	if w := reviewCharacters(line); w.Problem != "" {
		return fmt.Errorf("%s, and %w", w.Problem, err)
	}
	if i := slices.IndexFunc(lines, hashInComment.MatchString); i >= 0 && errors.Is(err, errUnknownUser) {
		return fmt.Errorf("%w; line %d has a password hash that belongs on its own line", err, i+1)
	}
	return err
}
