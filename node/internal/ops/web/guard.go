package web

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"kai/node/internal/base/secure"
)

// guard admits requests to the routes. It checks, in this order, the transport, the token, the route's role and the
// size of the body, so that nothing of a body is read for a caller who may not send it.
type guard struct {
	mux    *http.ServeMux
	routes map[string]route // by pattern

	access   Access
	throttle secure.Throttle
	own      netip.Addr // the listener's address, unless it listens on all

	audit    *audit
	refusals *refusalLog
}

// newGuard serves those routes of table that source supports and whose role is valid.
func newGuard(table []route, o Options) *guard {
	g := &guard{mux: http.NewServeMux(), routes: map[string]route{}}
	if o.Access != nil {
		g.access = *o.Access
	}
	if o.Listener != nil {
		if addr, ok := o.Listener.Addr().(*net.TCPAddr); ok && !addr.IP.IsUnspecified() {
			g.own = addr.AddrPort().Addr().Unmap()
		}
	}
	log := o.Logger
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	g.audit = &audit{log: log, isToken: func(text string) bool {
		_, ok := g.identify(text)
		return ok
	}}
	g.refusals = &refusalLog{log: log}
	for _, r := range table {
		if r.hasValidRole() {
			g.routes[r.pattern()] = r
			g.mux.Handle(r.pattern(), r.handler(o.Source))
		}
	}
	return g
}

var (
	errNoToken = errors.New("this node requires a token: set KAI_ADMIN_TOKEN or KAI_ADMIN_READ_TOKEN for the kai " +
		"command, or send the header Authorization: Bearer TOKEN")
	errWrongToken = errors.New("this node does not accept the token: use one from its KAI_ADMIN_TOKEN or " +
		"KAI_ADMIN_READ_TOKEN; a node reloads a token file within seconds, and reads a variable when it starts")
	errNeedsTLS = errors.New("this admin port requires TLS: use an https:// address, or set KAI_ADMIN_TLS_CA_FILE " +
		"for the kai command")
)

func (g *guard) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	route, conn := g.match(r), connOf(r)
	if conn.lacksTLS() && route.path != "/livez" && !route.givesReasons() { // probes need not follow a change to TLS
		g.turnAway(w, r, route, http.StatusBadRequest, errNeedsTLS)
		return
	}
	if route.role == roleOpen || route.role == roleMetrics && !g.hasTokens() {
		g.serveOpen(w, r, route, conn)
		return
	}
	who, err := g.authenticate(r)
	if errors.Is(err, errNotLocal) { // not 401, for which the console would ask for a token
		g.turnAway(w, r, route, http.StatusForbidden, err)
		return
	}
	if err != nil {
		challenge := `Bearer realm="kai"`
		if errors.Is(err, errWrongToken) {
			challenge += `, error="invalid_token"`
		}
		w.Header().Set("WWW-Authenticate", challenge)
		g.turnAway(w, r, route, http.StatusUnauthorized, err)
		return
	}
	denial := who.authorize(route, r)
	if denial != nil && who.role == anonymous { // any web page can cause these, so they are not audited one by one
		g.turnAway(w, r, route, http.StatusForbidden, denial)
		return
	}
	conn.admit()
	r = withCaller(r, who)
	if route.isAudited() {
		reply := &recorder{ResponseWriter: w}
		defer g.audit.record(r, route, who, reply)
		w = reply
	}
	if denial != nil {
		refuseUnread(w, r, http.StatusForbidden, denial)
	} else if limitBody(w, r, route) {
		g.mux.ServeHTTP(w, r)
	}
}

// match returns the route that will serve r. Unknown paths and methods need a token like any read.
func (g *guard) match(r *http.Request) route {
	_, pattern := g.mux.Handler(r)
	found, ok := g.routes[pattern]
	if !ok || found.path == "/" && !isPageFile(r.URL.Path) {
		return route{method: http.MethodGet, path: "(unknown)", role: roleRead}
	}
	return found
}

// givesReasons reports whether the route is a probe that tells more to a caller with a token.
func (r route) givesReasons() bool { return r.path == "/readyz" || r.path == "/settledz" }

// serveOpen never reads a body. It looks at the token only to decide whether a probe gives reasons.
func (g *guard) serveOpen(w http.ResponseWriter, r *http.Request, route route, conn *conn) {
	if r.ContentLength > maxBody {
		g.turnAway(w, r, route, http.StatusRequestEntityTooLarge, errTooLarge(maxBody))
		return
	}
	skipBody(w, r)
	if route.givesReasons() && (!conn.lacksTLS() || !g.hasTokens() && isLocal(r, g.own)) {
		if who, err := g.authenticate(r); err == nil {
			r = withCaller(r, who)
		} else if errors.Is(err, errWrongToken) {
			g.refusals.note(r.RemoteAddr, route.pattern(), err)
		}
	}
	g.mux.ServeHTTP(w, r)
}

// turnAway refuses a caller who has shown no token.
func (g *guard) turnAway(w http.ResponseWriter, r *http.Request, route route, code int, err error) {
	g.refusals.note(r.RemoteAddr, route.pattern(), err)
	refuseUnread(w, r, code, err)
}

// authenticate identifies the caller. A request without a token guesses nothing, and is therefore not throttled.
func (g *guard) authenticate(r *http.Request) (caller, error) {
	unknown, wrong := errNoToken, errWrongToken
	if !g.hasTokens() {
		if isLocal(r, g.own) {
			return caller{role: anonymous}, nil
		}
		if len(g.access.ClusterTokens) == 0 {
			return caller{}, errNotLocal
		}
		unknown, wrong = errNotLocal, errNotLocal
	}
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if token = strings.TrimSpace(token); !strings.EqualFold(scheme, "Bearer") || token == "" {
		return caller{}, unknown
	}
	source := secure.Source(r.RemoteAddr)
	if err := g.throttle.Wait(r.Context(), source); err != nil {
		return caller{}, err
	}
	who, ok := g.identify(token)
	if !ok {
		g.throttle.Fail(source)
		if g.access.OnWrongToken != nil {
			g.access.OnWrongToken()
		}
		return caller{}, wrong
	}
	return who, nil
}

func (g *guard) tokens() (admin, read []string) {
	if g.access.Tokens != nil {
		return g.access.Tokens()
	}
	return g.access.AdminTokens, g.access.ReadTokens
}

func (g *guard) hasTokens() bool {
	admin, read := g.tokens()
	return len(admin)+len(read) > 0
}

// identify looks a token up in constant time. The last match counts, so a token in both lists may only read.
func (g *guard) identify(token string) (who caller, ok bool) {
	admin, read := g.tokens()
	variable := "KAI_ADMIN_TOKEN"
	if len(admin)+len(read) == 0 {
		admin, variable = g.access.ClusterTokens, "KAI_CLUSTER_SECRET"
	}
	var digests []secure.Digest
	for _, accepted := range slices.Concat(admin, read) {
		digests = append(digests, secure.DigestOf([]byte(accepted)))
	}
	switch i := secure.DigestOf([]byte(token)).Index(digests); {
	case i < 0:
		return caller{}, false
	case i < len(admin):
		return caller{role: roleAdmin, token: fmt.Sprintf("%s[%d]", variable, i+1)}, true
	default:
		name := fmt.Sprintf("KAI_ADMIN_READ_TOKEN[%d]", i-len(admin)+1)
		return caller{role: roleRead, token: name, readOnlyNode: len(admin) == 0}, true
	}
}

type callerKey struct{}

func withCaller(r *http.Request, who caller) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), callerKey{}, who))
}

// callerOf returns false for a stranger on an open route.
func callerOf(r *http.Request) (caller, bool) {
	who, ok := r.Context().Value(callerKey{}).(caller)
	return who, ok
}
