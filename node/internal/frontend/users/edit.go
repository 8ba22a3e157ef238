package users

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"

	"kai/node/internal/base/secure"
)

var (
	lineEnd = regexp.MustCompile(`\r\n|\r|\n`)
	// lineWithEnd divides a file where splitLines does, and loses no byte.
	lineWithEnd = regexp.MustCompile(`[^\r\n]*(\r\n|\r|\n)|[^\r\n]+`)
)

// Edit is a user file with a new password.
type Edit struct {
	Text []byte
	// Table is the result of parsing Text, and User the one whose password was set.
	Table *Table
	User  *User
	// Earlier is the number of passwords that the user had before.
	Earlier int
}

// SetPassword puts a line from HashedLine into the text of a user file, which may be empty. It takes the place of the
// user's passwords, or follows the first of them if keep is true. All other lines stay as they are. SetPassword fails
// unless a node would load the result.
func SetPassword(text []byte, hashedLine string, keep bool) (Edit, error) {
	name, _ := passwordOf(hashedLine)
	newline := cmp.Or(lineEnd.FindString(string(text)), "\n")
	old := string(text)
	if old != "" && !strings.ContainsAny(old[len(old)-1:], "\r\n") {
		old += newline
	}
	// This also checks the lines that are about to be removed, and reports the numbers that lines have now.
	before, err := Parse([]byte(old + hashedLine))
	if err != nil {
		return Edit{}, err
	}
	var e Edit
	for i, line := range lineWithEnd.FindAllString(old, -1) {
		owner, password := passwordOf(splitLines([]byte(line))[0])
		if owner != name || keep {
			e.Text = append(e.Text, line...)
		} else if w := before.reviewJoined(password); w.Problem != "" { // removing it would hide the loss for good
			return Edit{}, fmt.Errorf("line %d %s; %s, or remove the line", i+1, w.Problem, w.Fix)
		}
		if owner == name {
			if e.Earlier++; e.Earlier == 1 {
				e.Text = append(e.Text, hashedLine+newline...)
			}
		}
	}
	if e.Earlier == 0 {
		e.Text = append(e.Text, hashedLine+newline...)
	}
	if len(e.Text) > secure.MaxFileBytes {
		return Edit{}, fmt.Errorf("the file would exceed the limit of %d bytes; remove lines", secure.MaxFileBytes)
	}
	if e.Table, err = Parse(e.Text); err != nil {
		return Edit{}, err
	}
	e.User = e.Table.byName[name]
	return e, nil
}

// passwordOf returns the user to whom a line gives a password, or "" for any other line. The password is empty if it
// is hashed.
func passwordOf(line string) (name, password string) {
	switch {
	case isHashed(line):
		_, rest := cutWord(line)
		name, _ = cutWord(rest)
	case isEntry(line):
		name, password, _ = strings.Cut(line, ":")
	}
	return name, password
}
