package users

import (
	"context"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"unicode/utf8"

	"golang.org/x/sync/semaphore"

	"kai/node/internal/base/secure"
)

const (
	// Iterations is the cost of a new hash: OWASP's figure for PBKDF2 with SHA-256.
	Iterations = 600_000
	// fastIterations is the cost of a hash of a generated password, which nobody can guess at any speed. It is the
	// least that release 0.4.0 accepts.
	fastIterations = 1000
	// maxIterations keeps one verification within seconds.
	minIterations, maxIterations = fastIterations, 5_000_000
	saltBytes                    = 16
	// maxRejected is how many wrong passwords are remembered for each user.
	maxRejected = 16
)

var hashForm = regexp.MustCompile(`^pbkdf2-sha256:([0-9]{1,9}):([0-9a-f]{32}):([0-9a-f]{64})$`)

// hash is one "hashed" line. It is derived from the digest of the name and the password, so that a Login can be
// checked against a new line without its password.
type hash struct {
	text       string
	iterations int
	salt, key  []byte
	// verified is the digest that matches, once a client has sent it. No login needs to derive a key after that.
	verified atomic.Pointer[secure.Digest]
}

// HashedLine returns the line that lets name log in with password, with a new salt.
func HashedLine(name, password string, iterations int) (string, error) {
	if err := checkName(name); err != nil {
		return "", fmt.Errorf("the user %w", err)
	}
	if password == "" || strings.ContainsAny(password, "\x00\r\n") || len(name)+1+len(password) > MaxCredential {
		return "", fmt.Errorf("the password must be one line of text, with at most %d bytes including the user's name",
			MaxCredential-1)
	}
	h := hash{iterations: iterations, salt: make([]byte, saltBytes)}
	_, _ = rand.Read(h.salt) // never fails
	key, err := h.derive(digestOf([]byte(name), []byte(password)))
	return fmt.Sprintf("%s %s pbkdf2-sha256:%d:%x:%x", ruleHashed, name, iterations, h.salt, key), err
}

// FastHashedLine is HashedLine with a hash that delays no login. It refuses a password that is not Generated, because
// whoever reads the file could guess that one quickly.
func FastHashedLine(name, password string) (string, error) {
	if !Generated(password) {
		return "", errors.New("a fast hash would not protect this password; use the output of kai keygen as the " +
			"password, or omit --fast")
	}
	return HashedLine(name, password, fastIterations)
}

// Generated reports whether a password looks like the output of kai keygen: 32 random bytes in base64. No test can
// prove randomness. This one rejects encoded text and repetition, and almost no random password.
func Generated(password string) bool {
	const secretBytes, minDistinct = 32, 18
	secret, err := base64.StdEncoding.Strict().DecodeString(password)
	if err != nil || len(secret) != secretBytes || utf8.Valid(secret) {
		return false
	}
	slices.Sort(secret)
	mixedCase := password != strings.ToLower(password) && password != strings.ToUpper(password)
	return mixedCase && len(slices.Compact(secret)) >= minDistinct
}

var nameForm = regexp.MustCompile(`^[^#:\pZ\pC][^:\pZ\pC]*$`)

func checkName(name string) error {
	if !nameForm.MatchString(name) || len(name) >= MaxCredential-1 {
		return errors.New("needs a name without spaces or colons that does not start with #")
	}
	return nil
}

func (h *hash) derive(digest secure.Digest) ([]byte, error) {
	return pbkdf2.Key(sha256.New, string(digest[:]), h.salt, h.iterations, sha256.Size)
}

func isHashed(line string) bool {
	rule, _ := cutWord(line)
	return rule == ruleHashed
}

func (t *Table) addHash(line string) error {
	_, rest := cutWord(line)
	name, text := cutWord(rest)
	parts := hashForm.FindStringSubmatch(strings.Clone(text))
	if parts == nil && strings.Contains(text, "#") {
		return errors.New("has a comment after its hash; move the comment to its own line")
	}
	if parts == nil {
		return errors.New("has no valid password hash; copy the whole line that kai passwd USER prints")
	}
	if err := checkName(name); err != nil {
		return err
	}
	h := &hash{text: parts[0]}
	h.iterations, _ = strconv.Atoi(parts[1]) // hashForm admits only what these can parse
	h.salt, _ = hex.DecodeString(parts[2])
	h.key, _ = hex.DecodeString(parts[3])
	if h.iterations < minIterations || h.iterations > maxIterations {
		return fmt.Errorf("needs a hash of %d to %d iterations; use kai passwd USER", minIterations, maxIterations)
	}
	u := t.add(name)
	u.hashes = append(u.hashes, h)
	return nil
}

// matches derives the key of digest, and remembers a digest that matches.
func (h *hash) matches(digest secure.Digest) (bool, error) {
	key, err := h.derive(digest)
	if err != nil || !secure.Digest(key).Equal(secure.Digest(h.key)) {
		return false, err
	}
	h.verified.Store(new(digest))
	return true, nil
}

// recall reports whether digest has matched one of u's hashes, and otherwise whether it still could.
func (u *User) recall(digest secure.Digest) (matches, open bool) {
	for _, h := range u.hashes {
		if known := h.verified.Load(); known == nil {
			open = true
		} else if known.Equal(digest) {
			return true, false
		}
	}
	return false, open
}

// unverified returns u's fast or slow hashes that no login has matched yet.
func (u *User) unverified(fast bool) (all []*hash) {
	for _, h := range u.hashes {
		if h.verified.Load() == nil && (h.iterations <= fastIterations) == fast {
			all = append(all, h)
		}
	}
	return all
}

// cores bounds the processor time of slow hashes, so that connections that are logged in keep theirs.
type cores struct {
	// all is held while a slow hash is checked.
	all *semaphore.Weighted
	// retries is held as well if the user has had a wrong password.
	retries *semaphore.Weighted
	derived atomic.Int64 // counts the slow keys
}

func coresForHashes() int64 { return int64(max(1, runtime.GOMAXPROCS(0)/2)) }

func newCores() *cores {
	return &cores{all: semaphore.NewWeighted(coresForHashes()), retries: semaphore.NewWeighted(1)}
}

// verify reports whether digest matches one of u's hashes. It fails if ctx ends while it waits. A fast hash never
// waits.
func (t *Table) verify(ctx context.Context, u *User, digest secure.Digest) (bool, error) {
	// Another login may verify a hash at any moment. In this order, that hash is in a list or known to recall.
	fast, slow := u.unverified(true), u.unverified(false)
	if matches, open := u.recall(digest); !open {
		return matches, nil
	}
	for _, h := range fast {
		if ok, err := h.matches(digest); ok || err != nil {
			return ok, err
		}
	}
	if len(slow) == 0 {
		return false, nil
	}
	return t.verifySlow(ctx, u, digest)
}

// verifySlow is verify for the slow hashes.
//
// A user's connections take turns, so a pool that connects at once derives one key. Only the one whose turn it is
// queues for a core. After its first wrong password a user shares one core with all others that have had one, so
// guessing takes at most that core, and has one place in the queue of first logins.
func (t *Table) verifySlow(ctx context.Context, u *User, digest secure.Digest) (bool, error) {
	if err := u.turn.Acquire(ctx, 1); err != nil {
		return false, err
	}
	defer u.turn.Release(1)
	slow := u.unverified(false)
	if matches, open := u.recall(digest); !open || digest.Index(u.rejected) >= 0 {
		return matches, nil
	}
	if len(u.rejected) > 0 {
		if err := t.cores.retries.Acquire(ctx, 1); err != nil {
			return false, err
		}
		defer t.cores.retries.Release(1)
	}
	if err := t.cores.all.Acquire(ctx, 1); err != nil {
		return false, err
	}
	defer t.cores.all.Release(1)
	for _, h := range slow {
		t.cores.derived.Add(1)
		if ok, err := h.matches(digest); ok || err != nil {
			return ok, err
		}
	}
	u.rejected = append(slices.Delete(u.rejected, 0, max(0, len(u.rejected)+1-maxRejected)), digest)
	return false, nil
}
