// Package systemd implements what Kai shares with systemd: the format of environment files, and priorities in the
// journal.
package systemd

import (
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"
)

const (
	blanks   = " \t"
	lineEnds = "\r\n" // either one ends a line
)

var variableName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)

// ParseEnvironment returns the variables that a service gets from a file in its EnvironmentFile=; see systemd.exec(5).
// The warnings describe probable mistakes that systemd tolerates. It fails where systemd refuses to start the service,
// and where systemd's versions disagree. Messages never quote the text, which may hold secrets.
func ParseEnvironment(text string) (variables map[string]string, warnings []string, err error) {
	if strings.Contains(text, "\x00") {
		return nil, nil, fmt.Errorf("line %d has a NUL byte; save the file as UTF-8, not UTF-16",
			lineAt(text, strings.IndexByte(text, 0)))
	}
	variables = map[string]string{}
	s := scanner{rest: text}
	for s.skip(blanks + lineEnds); s.rest != ""; s.skip(blanks + lineEnds) {
		line := lineAt(text, len(text)-len(s.rest))
		if isComment(s.rest) {
			if s.skipComment() {
				return nil, nil, fmt.Errorf("line %d is a comment that ends in a backslash, which hides the next line "+
					"only before systemd 254; remove the backslash", line)
			}
			continue
		}
		name, assigned := s.name()
		if !assigned {
			warnings = append(warnings, fmt.Sprintf("line %d is ignored, because it is not NAME=VALUE", line))
			continue
		}
		value, closed := s.value()
		if !isText(name) || !isText(value) {
			return nil, nil, fmt.Errorf("line %d is not valid UTF-8; save the file in that encoding", line)
		}
		if !closed {
			warnings = append(warnings, fmt.Sprintf("line %d opens a quote that is never closed, so its value "+
				"includes the rest of the file", line))
		}
		if variableName.MatchString(name) {
			variables[name] = value
		} else {
			warnings = append(warnings, fmt.Sprintf("line %d is ignored, because the text before = is not a "+
				`variable's name; remove any "export" or byte order mark`, line))
		}
	}
	return variables, warnings, nil
}

func lineAt(text string, offset int) int {
	before := text[:offset]
	return 1 + strings.Count(before, "\n") + strings.Count(before, "\r") - strings.Count(before, "\r\n")
}

func isComment(line string) bool { return line[0] == '#' || line[0] == ';' }

// isText reports whether s is UTF-8 without Unicode's noncharacters.
func isText(s string) bool {
	noncharacter := func(r rune) bool { return r >= 0xFDD0 && r <= 0xFDEF || r&0xFFFE == 0xFFFE }
	return utf8.ValidString(s) && !strings.ContainsFunc(s, noncharacter)
}

// scanner consumes an environment file from its start.
type scanner struct{ rest string }

func (s *scanner) skip(chars string) { s.rest = strings.TrimLeft(s.rest, chars) }

// until consumes and returns the text before the first of chars, or all of it.
func (s *scanner) until(chars string) (text string) {
	end := strings.IndexAny(s.rest, chars)
	if end < 0 {
		end = len(s.rest)
	}
	text, s.rest = s.rest[:end], s.rest[end:]
	return text
}

// next consumes and returns one byte, or "" at the end.
func (s *scanner) next() (char string) {
	n := min(1, len(s.rest))
	char, s.rest = s.rest[:n], s.rest[n:]
	return char
}

// take consumes prefix if the text starts with it.
func (s *scanner) take(prefix string) (found bool) {
	s.rest, found = strings.CutPrefix(s.rest, prefix)
	return found
}

// skipComment consumes a comment, and reports whether a backslash continues it onto a line that would otherwise count.
func (s *scanner) skipComment() (ambiguous bool) {
	comment := s.until(lineEnds)
	s.next()
	backslashes := len(comment) - len(strings.TrimRight(comment, `\`))
	following := scanner{rest: strings.TrimLeft(s.rest, blanks)}
	line := following.until(lineEnds)
	return backslashes%2 == 1 && line != "" && !isComment(line)
}

// name consumes a name and its equals sign, or a whole line that has none. The first byte always belongs to the name.
func (s *scanner) name() (name string, assigned bool) {
	name = s.next()
	name += s.until("=" + lineEnds)
	return strings.TrimRight(name, blanks), s.take("=")
}

// value consumes any number of quoted parts, and then the rest of the line. closed is false if a quote stays open.
func (s *scanner) value() (value string, closed bool) {
	for {
		s.skip(blanks)
		switch {
		case s.take("'"):
			value += s.until("'")
			closed = s.take("'")
		case s.take(`"`):
			value += s.doubleQuoted()
			closed = s.take(`"`)
		default:
			return value + s.unquoted(), true
		}
		if !closed {
			return value, false
		}
	}
}

// doubleQuoted consumes the text before the closing quote. A backslash escapes only what it does in a shell.
func (s *scanner) doubleQuoted() (text string) {
	for text = s.until(`"\`); s.take(`\`); text += s.until(`"\`) {
		switch char := s.next(); char {
		case "\n", "":
		case `"`, `\`, "`", "$":
			text += char
		default:
			text += `\` + char
		}
	}
	return text
}

// unquoted consumes the rest of a line, in which quotes and # are ordinary characters. A backslash escapes any
// character, or continues the line.
func (s *scanner) unquoted() (text string) {
	for {
		plain := s.until(`\` + lineEnds)
		if !s.take(`\`) {
			return text + strings.TrimRight(plain, blanks)
		}
		text += plain + strings.Trim(s.next(), lineEnds)
	}
}
