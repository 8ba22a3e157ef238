package console

import (
	"errors"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// role is what a route requires of its caller. A route with any other value is not served.
type role string

const (
	// roleOpen needs no credential.
	roleOpen role = "open"
	// roleRead needs either token, if the node has one.
	roleRead role = "read"
	// roleAdmin needs the admin token, if the node has a token. Every route that is not a GET has at least this role.
	roleAdmin role = "admin"
	// roleKeys reveals keys or values. It needs the admin token or, on a node without tokens, a local caller.
	roleKeys role = "keys"

	// anonymous is the role of every caller on a node without tokens. No route has it.
	anonymous role = "anonymous"
)

func (r route) pattern() string { return r.method + " " + r.path }

func (r route) hasValidRole() bool {
	return r.role == roleAdmin || r.role == roleKeys ||
		r.method == http.MethodGet && (r.role == roleOpen || r.role == roleRead)
}

func (r route) isAudited() bool { return r.method != http.MethodGet || r.role == roleKeys }

// ActionHeader must be present, with any value, in a request that changes something. A page of another site cannot
// send it, because the admin port never grants a CORS preflight.
const ActionHeader = "Kai-Action"

var (
	errReadToken = errors.New("the read token does not allow this: use a token from the node's KAI_ADMIN_TOKEN")
	errReadOnly  = errors.New("this node has only KAI_ADMIN_READ_TOKEN, so its admin port is read-only: " +
		"restart it with KAI_ADMIN_TOKEN")
	errNoAction  = errors.New("a request that changes something needs the header " + ActionHeader + ": 1")
	errOtherSite = errors.New("the request comes from a page of another site: use this node's console or the kai command")
	errKeysLocal = errors.New("without KAI_ADMIN_TOKEN, a node shows keys only to callers on its own machine that " +
		"connect to localhost without a proxy: set KAI_ADMIN_TOKEN on the node")
	errPageLocal = errors.New("without KAI_ADMIN_TOKEN, a node accepts changes only from a browser on its own machine " +
		"that opens it as localhost without a proxy: set KAI_ADMIN_TOKEN on the node, or use the kai command")
)

// caller is who sent a request.
type caller struct {
	role role
	// token names the caller's token by its variable and position.
	token string
	// readOnlyNode means that the node has no admin token.
	readOnlyNode bool
}

// authorize returns why c may not send r to route, or nil.
func (c caller) authorize(route route, r *http.Request) error {
	if route.role == roleRead {
		return nil
	}
	if err := c.mayAdminister(); err != nil {
		return err
	}
	if route.role == roleKeys {
		if err := c.mayReadKeys(r); err != nil {
			return err
		}
	}
	switch {
	case route.method == http.MethodGet:
		return nil
	case r.Header.Get(ActionHeader) == "":
		return errNoAction
	case r.Header.Get("Origin") == "" && r.Header.Get("Sec-Fetch-Site") == "": // not a browser
		return nil
	case new(http.CrossOriginProtection).Check(r) != nil:
		return errOtherSite
	}
	return c.mayChangeFromPage(r)
}

func (c caller) mayAdminister() error {
	switch {
	case c.role == roleAdmin || c.role == anonymous:
		return nil
	case c.readOnlyNode:
		return errReadOnly
	}
	return errReadToken
}

func (c caller) mayReadKeys(r *http.Request) error {
	switch site := r.Header.Get("Sec-Fetch-Site"); {
	case c.role != anonymous:
		return c.mayAdminister()
	case !isLocal(r):
		return errKeysLocal
	case site == "cross-site" || site == "same-site": // such a page cannot read the reply, but could time it
		return errOtherSite
	}
	return nil
}

func (c caller) mayChangeFromPage(r *http.Request) error {
	if c.role == anonymous && !isLocal(r) {
		return errPageLocal
	}
	return c.mayAdminister()
}

// forwardingHeaders show that a caller on loopback is a proxy for someone else.
var forwardingHeaders = []string{
	"Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-Ip",
}

// isLocal reports whether r comes from this machine and is addressed to it. The Host excludes DNS rebinding, in which
// a page of another site has its own name resolve to loopback.
func isLocal(r *http.Request) bool {
	remote, _ := netip.ParseAddrPort(r.RemoteAddr)
	host, _, err := net.SplitHostPort(r.Host)
	if err != nil {
		host = strings.Trim(r.Host, "[]")
	}
	ip, _ := netip.ParseAddr(host)
	return remote.Addr().IsLoopback() && (ip.IsLoopback() || strings.EqualFold(host, "localhost")) &&
		!slices.ContainsFunc(forwardingHeaders, func(name string) bool { return r.Header[name] != nil })
}

// Session tells a caller what it may do. On a node with tokens, a caller without a valid one gets 401 instead.
type Session struct {
	// Role is "admin" or "read" for the token that the caller sent, or "anonymous" on a node without tokens.
	Role string `json:"role"`
	// CanChange says whether the console may send POST requests. If not, ChangeRefusal names the fix.
	CanChange     bool   `json:"can_change"`
	ChangeRefusal string `json:"change_refusal,omitempty"`
	// CanReadKeys says whether the caller may use routes that reveal keys. If not, KeysRefusal names the fix.
	CanReadKeys bool   `json:"can_read_keys"`
	KeysRefusal string `json:"keys_refusal,omitempty"`
}

func serveSession(w http.ResponseWriter, r *http.Request) {
	who, _ := callerOf(r)
	s := Session{Role: string(who.role), CanChange: true, CanReadKeys: true}
	if err := who.mayChangeFromPage(r); err != nil {
		s.CanChange, s.ChangeRefusal = false, err.Error()
	}
	if err := who.mayReadKeys(r); err != nil {
		s.CanReadKeys, s.KeysRefusal = false, err.Error()
	}
	answer(w, http.StatusOK, s)
}
