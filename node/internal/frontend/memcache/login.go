package memcache

import (
	"bytes"
	"context"
	"math"
	"slices"
	"time"

	"kai/node/internal/base/secure"
	"kai/node/internal/frontend/users"
)

const (
	// maxToken bounds the data of a login: a credential, and in SASL a realm and a second identity.
	maxToken = 2048
	// maxStrangerRefusals is how many refused requests end a stranger's connection.
	maxStrangerRefusals = 8
	// slowLogin is the wait for a password's check at which clients begin to time out.
	slowLogin = time.Second
	// loginKey is the key that clients conventionally use in a text login.
	loginKey = "auth"

	lineStored          = "STORED\r\n"
	lineUnauthenticated = "CLIENT_ERROR unauthenticated\r\n"
	lineAuthFailed      = "CLIENT_ERROR authentication failure\r\n"
	lineTokenTooLong    = "CLIENT_ERROR auth token too long\r\n"
	lineTokenFormat     = "CLIENT_ERROR bad authentication token format\r\n"
	lineTokenEnd        = "CLIENT_ERROR bad command line termination\r\n"
	lineLoginLate       = "CLIENT_ERROR unauthenticated: authenticate right after connecting\r\n"
	lineRevoked         = "CLIENT_ERROR unauthenticated: the user or password has been removed\r\n"
)

// nextFromStranger is next for the text protocol before authentication. It needs no more than the base buffer.
func (c *conn) nextFromStranger(have []byte) bool {
	line, _, complete := bytes.Cut(have[:min(len(have), maxShortLine)], []byte("\n"))
	if c.access.lacksTLS || !complete && len(have) >= maxShortLine {
		c.turnAway()
		return false
	}
	if !complete {
		return false
	}
	size := len(line) + 1
	verb, rest := word(bytes.TrimSuffix(line, []byte("\r")))
	length, hasBlock := blockLength(verb, c.split(rest))
	refusal := lineUnauthenticated
	switch {
	case string(verb) == "quit":
		c.phase.on(eventClose)
		return false
	case string(verb) == "set" && hasBlock && length <= maxToken:
		return c.textLogin(size, int(length))
	case string(verb) == "set" && hasBlock:
		refusal = lineTokenTooLong
	}
	if c.r += size; hasBlock {
		c.swallow = length + 2
	}
	c.refuseLogin(refusal)
	return true
}

// blockLength returns the length of the data block that follows a command, if it has one.
func blockLength(verb []byte, words [][]byte) (length uint64, ok bool) {
	at := 3
	switch string(verb) {
	case "ms":
		at = 1
	case "set", "add", "replace", "append", "prepend", "cas":
	default:
		return 0, false
	}
	if len(words) <= at {
		return 0, false
	}
	return parseUint(words[at], maxLength)
}

// turnAway refuses a stranger's request and ends the connection.
func (c *conn) turnAway() {
	line := lineUnauthenticated
	if c.access.lacksTLS {
		line = lineTLSRequired
	}
	c.say(line, false)
	c.phase.on(eventClose)
}

// refuseLogin refuses a login, or a request in its place. Only a stranger may try again: any other connection would
// continue with rights that its client did not ask for. As in memcached, a wrong password ends a text connection.
func (c *conn) refuseLogin(line string) {
	c.say(line, false) // also with noreply, as in memcached
	c.failLogin()
	if line == lineAuthFailed && c.protocol == protocolText {
		c.phase.on(eventClose)
	}
}

func (c *conn) failLogin() {
	c.access.refusals++
	if !c.access.stranger || c.access.refusals >= maxStrangerRefusals {
		c.phase.on(eventClose)
	}
	c.access.stranger = true
}

// textLogin consumes a set whose line has size bytes and whose value is "USER PASSWORD" (protocol.txt,
// "Authentication"). It reports false when it needs more input.
func (c *conn) textLogin(size, length int) bool {
	total := size + length + 2
	if c.w-c.r < total {
		c.need = total
		return false
	}
	block := c.in[c.r+size : c.r+total]
	c.r, c.need = c.r+total, 0
	token, terminated := bytes.CutSuffix(block, []byte("\r\n"))
	switch name, password, ok := bytes.Cut(token, []byte(" ")); {
	case !terminated:
		c.refuseLogin(lineTokenEnd)
	case !ok:
		c.refuseLogin(lineTokenFormat)
	case c.logIn(password, name):
		c.reply(lineStored)
	}
	return true
}

// isFresh reports whether the connection has neither authenticated nor used a key.
func (c *conn) isFresh() bool {
	return c.access.login.User == nil && c.session == nil && len(c.ops) == 0
}

// mayBeLogin reports whether a set can be a login although the connection needs none.
func (c *conn) mayBeLogin(key []byte) bool {
	return c.server.opt.Security.Users != nil && (c.isFresh() || string(key) == loginKey)
}

// isLogin decides whether a set that mayBeLogin is one. A login mistaken for data stores a password, and data mistaken
// for a login loses a write, so a value that is no valid credential needs more evidence than its first word.
func (c *conn) isLogin(key, flags, value []byte, quiet bool) bool {
	if _, numeric := parseUint(flags, math.MaxUint64); !numeric { // no server would store it
		return true
	}
	name, password, ok := bytes.Cut(value, []byte(" "))
	table := c.server.opt.Security.Users()
	switch {
	case !ok:
		return false
	case string(key) == loginKey && !quiet:
		return c.isFresh() || table.Has(name)
	case !table.Has(name):
		return false
	}
	// The client can find out whether the value was stored, so this is throttled like a login.
	throttle, source := &c.server.guard.throttle, secure.Source(c.clientAddr().String())
	_ = throttle.Wait(c.access.ctx, source) // a shutdown must not drop the write
	if _, ok, _ = table.Check(context.WithoutCancel(c.access.ctx), name, password); !ok {
		throttle.Fail(source)
	}
	return ok
}

// repeatsLogin reports whether the value of a set is the connection's own credential, which must not become data.
func (c *conn) repeatsLogin(value []byte) bool {
	return c.access.login.User != nil && c.access.login.Is(value)
}

// logIn checks a password for each of names and makes the connection that user's, or refuses the request.
func (c *conn) logIn(password []byte, names ...[]byte) bool {
	a := c.access
	began := time.Now()
	a.awaitsVerdict.Store(true)
	defer a.awaitsVerdict.Store(false)
	login, table, err := c.checkPassword(password, names)
	switch {
	case err != nil:
		c.dropLogin()
	case login.User == nil:
		c.refuseLogin(lineAuthFailed)
	case !c.chargeTo(login.User.Account, login.User.Limits.Connections):
		c.turnAwayUser(login.User)
	case !c.admit():
		c.dropLogin()
	default:
		c.become(login, table)
		c.publish()
		a.countAs(&c.server.guard.census[a.transport][1])
		c.awaitDebt()
		if time.Since(began) > c.server.opt.RequestTimeout {
			c.endWait(waitLogin)
		}
		return true
	}
	return false
}

// checkPassword returns the login of the first name that has the password, or one without a user. It fails if the
// connection is expelled or the server stops first. A source that keeps failing waits before every verdict, because a
// prompt reply would give the verdict away.
func (c *conn) checkPassword(password []byte, names [][]byte) (users.Login, *users.Table, error) {
	ctx, throttle := c.access.ctx, &c.server.guard.throttle
	source := secure.Source(c.clientAddr().String())
	if err := throttle.Wait(ctx, source); err != nil {
		return users.Login{}, nil, err
	}
	c.totals.n[authCmds].Add(1)
	defer c.reportSlowLogin(time.Now())
	table := c.server.opt.Security.Users()
	for _, name := range names {
		if login, ok, err := table.Check(ctx, name, password); ok || err != nil {
			return login, table, err
		}
	}
	c.totals.n[authErrors].Add(1)
	throttle.Fail(source)
	return users.Login{}, nil, nil
}

// reportSlowLogin explains, once, why clients time out after a start although Kai refuses none of them.
func (c *conn) reportSlowLogin(began time.Time) {
	if waited := time.Since(began); waited >= slowLogin {
		c.server.guard.slowLogins.Do(func() {
			c.server.opt.Logger.Warn("logins are waiting for slow password hashes", "wait", waited,
				"fix", "use passwords from kai keygen, and hash them with kai passwd --fast")
		})
	}
}

// dropLogin ends a connection whose login was interrupted. The client gets no reply, because it would take an error
// for a verdict on its password.
func (c *conn) dropLogin() {
	const dropped = "a login was dropped: "
	switch a := c.access; {
	case a.replaced.Load():
		c.refused(causeTooManyConnections, dropped+"a newer connection took its place", false)
	case a.expelled.Load():
		c.refused(causeUnauthenticated, dropped+"its client was late, or left while the password was checked", false)
	default:
		c.refused(causeShuttingDown, dropped+"the node is stopping", false)
	}
	c.phase.on(eventClose)
}

// precedesLogin reports whether a binary client may send an opcode before it has authenticated.
func precedesLogin(opcode uint8) bool {
	action := binaryCommands[opcode].action
	return action == actionVersion || action == actionMechanisms || action == actionLogin
}

// saslLogin answers SASL_AUTH or SASL_STEP. The message of PLAIN is "IDENTITY NUL USER NUL PASSWORD" (RFC 4616). The
// identity is ignored: clients fill it in different ways, and the connection gets the rights of USER in any case.
func (c *conn) saslLogin(mechanism, message []byte) {
	parts := bytes.SplitN(message, []byte{0}, 3)
	switch {
	case string(mechanism) != "PLAIN":
		c.refuseMechanism(string(mechanism))
	case len(message) == 0 && c.request.opcode == opcodeSASLAuth: // the client sends its message as a step
		c.replyStatus(statusAuthContinue)
	case len(parts) != 3:
		c.refuseLogin(lineAuthFailed)
	case c.logIn(parts[2], withoutRealm(parts[1])...):
		c.entries = append(c.entries, entry{request: c.request, text: "Authenticated"})
	}
}

// otherMechanisms are the SASL mechanisms that the log may name. Any other text might be a misplaced password.
var otherMechanisms = []string{
	"ANONYMOUS", "CRAM-MD5", "DIGEST-MD5", "EXTERNAL", "GSS-SPNEGO", "GSSAPI", "LOGIN", "NTLM", "OAUTHBEARER",
	"SCRAM-SHA-1", "SCRAM-SHA-256", "SCRAM-SHA-512", "SCRAM-SHA1", "SCRAM-SHA256", "SCRAM-SHA512", "plain",
}

// refuseMechanism gives the client the reply to a wrong password, as memcached does, and the log the real cause.
func (c *conn) refuseMechanism(name string) {
	if !slices.Contains(otherMechanisms, name) {
		name = "(unknown)"
	}
	c.refused(causeSASLMechanism, "unsupported SASL mechanism "+name, false)
	c.reply(lineAuthFailed)
	c.failLogin()
}

// withoutRealm returns name, and also its first part if it has the form USER@HOST, as Cyrus SASL may send it.
func withoutRealm(name []byte) [][]byte {
	if user, _, ok := bytes.CutLast(name, []byte("@")); ok && len(user) > 0 {
		return [][]byte{name, user}
	}
	return [][]byte{name}
}
