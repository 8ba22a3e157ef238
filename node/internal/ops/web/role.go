package web

import (
	"errors"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"kai/node/console"
)

// role is what a route requires of its caller. A route with any other value is not served.
type role string

const (
	// roleOpen needs no credential.
	roleOpen role = "open"
	// roleMetrics is roleRead on a node with tokens, and otherwise roleOpen.
	roleMetrics role = "metrics"
	// roleRead needs either token. On a node without tokens, this role and the following ones need a local caller.
	roleRead role = "read"
	// roleAdmin needs the admin token. Every route that is not a GET has at least this role.
	roleAdmin role = "admin"
	// roleKeys is roleAdmin for a route that reveals keys or values, and is therefore audited.
	roleKeys role = "keys"

	// anonymous is the role of a local caller on a node without tokens. No route has it.
	anonymous role = "anonymous"
)

func (r route) pattern() string { return r.method + " " + r.path }

func (r route) hasValidRole() bool {
	return r.role == roleAdmin || r.role == roleKeys ||
		r.method == http.MethodGet && (r.role == roleOpen || r.role == roleMetrics || r.role == roleRead)
}

func (r route) isAudited() bool { return r.method != http.MethodGet || r.role == roleKeys }

var (
	errReadToken = errors.New("the read token does not allow this: use a token from the node's KAI_ADMIN_TOKEN")
	errReadOnly  = errors.New("this node has only KAI_ADMIN_READ_TOKEN, so its admin port is read-only: " +
		"restart it with KAI_ADMIN_TOKEN")
	errNoAction  = errors.New("a request that changes something needs the header " + console.ActionHeader + ": 1")
	errOtherSite = errors.New("the request comes from a page of another site: use this node's console or the kai command")
	errNotLocal  = errors.New("without KAI_ADMIN_TOKEN, a node serves this only to callers on its own machine that " +
		"connect to localhost without a proxy: run the command there, give it the node's KAI_CLUSTER_SECRET, " +
		"or set KAI_ADMIN_TOKEN on the node")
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
	if route.role == roleRead || route.role == roleMetrics {
		return nil
	}
	if err := c.mayAdminister(); err != nil {
		return err
	}
	switch site := r.Header.Get("Sec-Fetch-Site"); {
	case route.method == http.MethodGet && c.role == anonymous && (site == "cross-site" || site == "same-site"):
		return errOtherSite // such a page cannot read the reply, but could time it or start a profile
	case route.method == http.MethodGet:
		return nil
	case r.Header.Get(console.ActionHeader) == "":
		return errNoAction
	case new(http.CrossOriginProtection).Check(r) != nil:
		return errOtherSite
	}
	return nil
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

// forwardingHeaders show that a caller on loopback is a proxy for someone else.
var forwardingHeaders = []string{
	"Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-Ip",
}

// isLocal reports whether r comes from this machine and is addressed to it. The Host excludes DNS rebinding, in which
// a page of another site has its own name resolve to loopback. own is the listener's address if it has only one: local
// callers then cannot use loopback.
func isLocal(r *http.Request, own netip.Addr) bool {
	here := func(ip netip.Addr) bool { return ip.IsLoopback() || own.IsValid() && ip.Unmap() == own }
	remote, _ := netip.ParseAddrPort(r.RemoteAddr)
	host, _, err := net.SplitHostPort(r.Host)
	if err != nil {
		host = strings.Trim(r.Host, "[]")
	}
	ip, _ := netip.ParseAddr(host)
	return here(remote.Addr()) && (here(ip) || strings.EqualFold(host, "localhost")) &&
		!slices.ContainsFunc(forwardingHeaders, func(name string) bool { return r.Header[name] != nil })
}

func serveSession(w http.ResponseWriter, r *http.Request) {
	who, _ := callerOf(r)
	s := console.Session{Role: string(who.role), CanChange: true, CanReadKeys: true}
	if err := who.mayAdminister(); err != nil {
		s = console.Session{Role: s.Role, ChangeRefusal: err.Error(), KeysRefusal: err.Error()}
	}
	answer(w, http.StatusOK, s)
}
