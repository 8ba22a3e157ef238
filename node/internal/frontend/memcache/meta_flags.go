package memcache

import (
	"encoding/base64"
	"math"

	"kai/node/record"
)

const (
	// maxMetaWords bounds the words of a meta command, including its name (MFLAG_MAX_OPT_LENGTH).
	maxMetaWords = 20
	// maxOpaque bounds the token of the O flag.
	maxOpaque = 32
	// maxEncodedKey is the length of the longest key in base64.
	maxEncodedKey = (record.MaxKey + 2) / 3 * 4

	lineManyFlags     = "CLIENT_ERROR options flags are too long\r\n"
	lineDuplicateFlag = "CLIENT_ERROR duplicate flag\r\n"
	lineInvalidFlag   = "CLIENT_ERROR invalid flag\r\n"
	lineBadToken      = "CLIENT_ERROR bad token in command line format\r\n"
	lineBadBase64     = "CLIENT_ERROR error decoding key\r\n"
	lineBadInitial    = "CLIENT_ERROR invalid numeric initial value\r\n"
	lineBadMetaDelta  = "CLIENT_ERROR invalid numeric delta value\r\n"
	lineLongOpaque    = "CLIENT_ERROR opaque token too long\r\n"
)

// flagSet holds the letters of meta flags.
type flagSet uint64

func (s flagSet) has(letter byte) bool { return s&(1<<(letter-'A')) != 0 }

func flagsOf(letters string) (s flagSet) {
	for _, letter := range letters {
		s |= 1 << (letter - 'A')
	}
	return s
}

var (
	// plainFlags need no parsing: they have no token, or one that is ignored.
	plainFlags = flagsOf("cfhklqsuvxILP")
	// returnedFlags add to a reply.
	returnedFlags = flagsOf("cfhklstO")
)

// nextFlag is word for the very short words of flags, where a loop is faster than a search.
func nextFlag(flags []byte) (flag, rest []byte) {
	from := 0
	for from < len(flags) && flags[from] == ' ' {
		from++
	}
	to := from
	for to < len(flags) && flags[to] != ' ' {
		to++
	}
	return flags[from:to], flags[to:]
}

// metaRequest is the key and the flags of a meta command. As in memcached, every command accepts every flag and
// ignores those that do not apply to it.
type metaRequest struct {
	key  []byte // as it was sent
	seen flagSet
	mode byte // M

	flags          uint32         // F
	cas, token     record.Version // C and E
	initial, delta uint64         // J and D

	expiry       uint32 // T
	vivifyExpiry uint32 // N
	newExpiry    uint32 // the later of T and N, which a created record ends up with
	recache      uint32 // R
	// memcached applies flags from left to right, so R and t see the effect of an earlier T.
	touchFirst, needsExpiry bool

	// refusal is an error for flags that are well-formed but not acceptable.
	refusal string
}

// parseMetaFlags fills r from the flags of a command that has the given number of words before them. It returns the
// error line for malformed input, chosen as memcached's _meta_flag_preparse does.
func (c *conn) parseMetaFlags(r *metaRequest, flags []byte, words int) (fault string) {
	if len(r.key) > record.MaxKey && !hasBase64Flag(flags) {
		return lineBadFormat
	}
	if len(flags) >= 2*(maxMetaWords-words) && words+countWords(flags) > maxMetaWords {
		return lineManyFlags
	}
	for w, rest := nextFlag(flags); len(w) > 0; w, rest = nextFlag(rest) {
		letter := w[0]
		switch {
		case letter >= 127:
			return lineDuplicateFlag
		case letter < 'A' || letter > 'z':
			return lineInvalidFlag
		case r.seen.has(letter):
			return lineDuplicateFlag
		}
		if r.seen |= 1 << (letter - 'A'); plainFlags.has(letter) {
			continue
		}
		switch bad := c.parseMetaFlag(r, letter, w[1:]); {
		case bad == lineInvalidFlag:
			return bad
		case bad != "" && (fault == "" || bad != lineBadFormat):
			fault = bad
		}
	}
	return fault
}

func (c *conn) parseMetaFlag(r *metaRequest, letter byte, token []byte) (fault string) {
	number := func(limit uint64, malformed string) uint64 {
		n, ok := parseUint(token, limit)
		if !ok {
			fault = malformed
		}
		return n
	}
	switch letter {
	case 'b':
		fault = checkBase64(r.key)
	case 't':
		r.needsExpiry = !r.seen.has('T')
	case 'O':
		if len(token) > maxOpaque {
			r.refusal = lineLongOpaque
		}
	case 'M':
		if r.mode = ' '; len(token) > 0 {
			r.mode = token[0]
		}
	case 'F':
		r.flags = uint32(number(math.MaxUint32, lineBadFormat))
	case 'C':
		r.cas = record.Version(number(math.MaxUint64, lineBadToken))
	case 'E':
		r.token = record.Version(number(math.MaxUint64, lineBadToken))
	case 'J':
		r.initial = number(math.MaxUint64, lineBadInitial)
	case 'D':
		r.delta = number(math.MaxUint64, lineBadMetaDelta)
	case 'R': // only a comparison, so it is allowed without KAI_EXPIRATION
		exptime, ok := parseExptime(token)
		if !ok {
			return lineBadToken
		}
		r.recache, fault = c.absolute(exptime)
		r.touchFirst = r.seen.has('T')
	case 'T', 'N':
		r.newExpiry, fault = c.expiry(token, lineBadToken)
		if letter == 'T' {
			r.expiry = r.newExpiry
		} else {
			r.vivifyExpiry = r.newExpiry
		}
	default:
		return lineInvalidFlag
	}
	if fault == lineNoExpiry || fault == lineUnchecked {
		r.refusal, fault = fault, ""
	}
	return fault
}

func countWords(line []byte) (n int) {
	for w, rest := nextFlag(line); len(w) > 0; w, rest = nextFlag(rest) {
		n++
	}
	return n
}

func hasBase64Flag(flags []byte) bool {
	for w, rest := nextFlag(flags); len(w) > 0; w, rest = nextFlag(rest) {
		if w[0] == 'b' {
			return true
		}
	}
	return false
}

// keyBuffer holds what maxEncodedKey bytes of base64 decode to.
type keyBuffer [maxEncodedKey / 4 * 3]byte

// checkBase64 returns the error line for a key that is not the base64 form of 1 to 250 bytes. The limit applies to
// the decoded key: meta commands reach every key that the binary protocol can store, and no internal key.
func checkBase64(key []byte) (fault string) {
	if len(key) > maxEncodedKey {
		return lineBadFormat
	}
	var decoded keyBuffer
	switch n, err := base64.StdEncoding.Decode(decoded[:], key); {
	case err != nil || n == 0:
		return lineBadBase64
	case n > record.MaxKey:
		return lineBadFormat
	}
	return ""
}

// decodeKey overwrites a key that has passed checkBase64 with its decoded form. Its request must have been consumed,
// because it cannot be parsed again.
func decodeKey(key []byte) []byte {
	var decoded keyBuffer
	n, _ := base64.StdEncoding.Decode(decoded[:], key)
	return key[:copy(key, decoded[:n])]
}
