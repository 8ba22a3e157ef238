// Package users holds the users of the client port: who may authenticate, and what each may do.
package users

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/semaphore"

	"kai/node/console"
	"kai/node/internal/base/secure"
)

// MaxCredential bounds a user's name, one separator and a password.
const MaxCredential = 1024

// The values of the rule "reads".
const (
	ReadsQuorum  = "quorum"
	ReadsNearest = "nearest"
)

// The values of the rule "errors".
const (
	errorsReply = "reply"
	errorsClose = "close"
)

// User is one name of the file. Its rules do not change once it is parsed.
type User struct {
	Name     string
	ReadOnly bool
	// Reads overrides KAI_READS unless it is empty.
	Reads  string
	Limits console.UserLimits
	// MaxExpiry, unless 0, is the longest life that the user may give a value.
	MaxExpiry time.Duration
	// Rate is nil without a limit of requests. It holds up to one second's worth.
	Rate    *Rate
	Account *Account

	onError   string   // the value of the rule "errors", or empty
	prefixes  [][]byte // empty means all keys
	passwords []secure.Digest
	hashes    []*hash
	// turn guards rejected, the latest digests that matched none of hashes. See Table.verifySlow.
	turn     *semaphore.Weighted
	rejected []secure.Digest
}

// Restricted reports whether there is a key that u may not write.
func (u *User) Restricted() bool { return u.ReadOnly || len(u.prefixes) > 0 }

// ClosesOnError reports whether a command that Kai cannot carry out closes u's connection instead of getting an error
// reply. byDefault is the node's setting, which applies unless u has a rule.
func (u *User) ClosesOnError(byDefault bool) bool {
	if u.onError == "" {
		return byDefault
	}
	return u.onError == errorsClose
}

// Covers reports whether u may use key.
func (u *User) Covers(key []byte) bool {
	for _, prefix := range u.prefixes {
		if bytes.HasPrefix(key, prefix) {
			return true
		}
	}
	return len(u.prefixes) == 0
}

// Prefixes returns prefixes that cover each of u's keys exactly once. The empty one covers all keys.
func (u *User) Prefixes() (disjoint [][]byte) {
	if len(u.prefixes) == 0 {
		return [][]byte{nil}
	}
	for _, prefix := range slices.SortedFunc(slices.Values(u.prefixes), bytes.Compare) {
		if len(disjoint) == 0 || !bytes.HasPrefix(prefix, disjoint[len(disjoint)-1]) {
			disjoint = append(disjoint, prefix)
		}
	}
	return disjoint
}

// Table is the contents of one version of the file.
type Table struct {
	byName map[string]*User
	// logins holds a digest for every password of every user. Checking all of them takes the same time whether or
	// not a user exists.
	logins []secure.Digest
	owners []*User // of logins

	warnings []Warning
	digest   secure.Digest
	nearest  bool

	cores *cores
}

// All returns the users, sorted by name.
func (t *Table) All() []*User {
	return slices.SortedFunc(maps.Values(t.byName), func(a, b *User) int { return strings.Compare(a.Name, b.Name) })
}

// ReadsNearest reports whether some user has a rule for nearest reads.
func (t *Table) ReadsNearest() bool { return t.nearest }

// Digest is the same for all files that grant the same rights to the same passwords. It allows offline guessing.
func (t *Table) Digest() secure.Digest { return t.digest }

func (t *Table) computeDigest() secure.Digest {
	var facts []string
	for i, u := range t.owners {
		facts = append(facts, fmt.Sprintf("login %x %t", t.logins[i], u.ReadOnly))
	}
	for _, u := range t.byName {
		if u.Reads != "" {
			facts = append(facts, fmt.Sprintf("reads %s %s", u.Name, u.Reads))
		}
		if u.onError != "" {
			facts = append(facts, fmt.Sprintf("errors %s %s", u.Name, u.onError))
		}
		if u.Limits != (console.UserLimits{}) {
			facts = append(facts, fmt.Sprintf("limits %s %d", u.Name, u.Limits))
		}
		if u.MaxExpiry != 0 {
			facts = append(facts, fmt.Sprintf("expiry %s %d", u.Name, u.MaxExpiry))
		}
		for _, h := range u.hashes {
			facts = append(facts, fmt.Sprintf("hashed %s %s %t", u.Name, h.text, u.ReadOnly))
		}
		for _, prefix := range u.prefixes {
			facts = append(facts, fmt.Sprintf("prefix %s %s", u.Name, prefix))
		}
	}
	return secure.DigestOfSet(facts)
}

// Login is an accepted credential. It is valid for as long as the file has that user with that password.
type Login struct {
	User   *User
	digest secure.Digest
	size   int // of the password
}

// Is reports whether text is l's name, a space and its password. It is fast for any other text.
func (l *Login) Is(text []byte) bool {
	name := l.User.Name
	return len(text) == len(name)+1+l.size && string(text[:len(name)]) == name && text[len(name)] == ' ' &&
		secure.DigestOf(text).Equal(l.digest)
}

// digestOf binds a password to its user. A name has no space, so the text is unambiguous.
func digestOf(name, password []byte) secure.Digest {
	return secure.DigestOf(slices.Concat(name, []byte(" "), password))
}

// Check verifies a credential in a time that depends on neither the passwords nor the names in the table, except
// that it is slow for a user with a hash that no login has matched yet. It fails if ctx ends before it has a verdict.
func (t *Table) Check(ctx context.Context, name, password []byte) (l Login, ok bool, err error) {
	l = Login{t.byName[string(name)], digestOf(name, password), len(password)}
	if i := l.digest.Index(t.logins); i >= 0 && t.owners[i] == l.User {
		return l, true, nil
	}
	if l.User != nil {
		ok, err = t.verify(ctx, l.User, l.digest)
	}
	if !ok {
		return Login{}, false, err
	}
	return l, true, nil
}

// Renew returns l with the user's current rules, or false if the user or the password has been removed. A password
// is still there if its line has been replaced by a hash of it.
func (t *Table) Renew(l Login) (Login, bool) {
	l.User = t.byName[l.User.Name]
	if l.User == nil || l.digest.Index(l.User.passwords) >= 0 {
		return l, l.User != nil
	}
	ok, _ := t.verify(context.Background(), l.User, l.digest)
	return l, ok
}

// Has reports whether a user exists. Unlike Check, it does not hide that from its caller's client.
func (t *Table) Has(name []byte) bool { return t.byName[string(name)] != nil }
