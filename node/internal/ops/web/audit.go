package web

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	// summaryInterval is the time between two lines about a series of restore requests, or about refused strangers.
	summaryInterval = 10 * time.Second
	// maxSeries bounds the series that are being summarized. Requests of further series get a line each.
	maxSeries = 64
	// maxParameters and maxParameter bound the text of all parameters of a request, and of one name or value.
	maxParameters = 1024
	maxParameter  = 128
)

// audit writes one line for each change and each read of keys.
type audit struct {
	log     *slog.Logger
	isToken func(string) bool

	mu     sync.Mutex
	series map[auditEntry]auditCount // what has not been logged yet
	timer  *time.Timer               // set while series is
}

type auditEntry struct {
	action, parameters string
	who                caller
	remote             string
	status             int
}

type auditCount struct{ requests, bytes int64 }

// record logs a finished request. A restore sends thousands: its first is logged at once, and the successful ones that
// follow in one line for each summaryInterval.
func (a *audit) record(r *http.Request, route route, who caller, reply *recorder) {
	e := auditEntry{action: route.pattern(), parameters: a.parameters(r, route), who: who, status: reply.status}
	e.remote, _, _ = net.SplitHostPort(r.RemoteAddr)
	if !route.takesRecords() {
		a.write(r.Context(), e)
		return
	}
	count := auditCount{requests: 1}
	if body, ok := r.Body.(*countedBody); ok {
		count.bytes = body.bytes.Load()
	}
	if e.status != http.StatusOK || !a.summarize(e, count) {
		a.write(r.Context(), e, count.attrs()...)
	}
}

func (c auditCount) attrs() []slog.Attr {
	return []slog.Attr{slog.Int64("requests", c.requests), slog.Int64("bytes", c.bytes)}
}

// summarize adds count to a running series. If there is none, it starts one and returns false.
func (a *audit) summarize(e auditEntry, count auditCount) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if sum, running := a.series[e]; running {
		a.series[e] = auditCount{sum.requests + count.requests, sum.bytes + count.bytes}
		return true
	}
	if a.series == nil {
		a.series, a.timer = map[auditEntry]auditCount{}, time.AfterFunc(summaryInterval, a.flush)
	}
	if len(a.series) < maxSeries {
		a.series[e] = auditCount{}
	}
	return false
}

// flush logs and ends all series.
func (a *audit) flush() {
	a.mu.Lock()
	series := a.series
	if a.series = nil; series != nil {
		a.timer.Stop()
	}
	a.mu.Unlock()
	for e, count := range series {
		if count.requests > 0 {
			a.write(context.Background(), e, count.attrs()...)
		}
	}
}

// write goes to the handler directly, so that the log level cannot turn the audit log off.
func (a *audit) write(ctx context.Context, e auditEntry, more ...slog.Attr) {
	outcome := "refused"
	switch {
	case e.status == 0: // the handler panicked, or the caller left
		outcome = "aborted"
	case e.status < http.StatusBadRequest:
		outcome = "ok"
	case e.status == http.StatusForbidden:
		outcome = "denied"
	case e.status >= http.StatusInternalServerError:
		outcome = "failed"
	}
	line := slog.NewRecord(time.Now(), slog.LevelInfo, "audit", 0)
	line.Add("action", e.action, "parameters", e.parameters, "role", string(e.who.role), "token", e.who.token,
		"remote", e.remote, "outcome", outcome, "status", e.status)
	line.AddAttrs(more...)
	_ = a.log.Handler().Handle(ctx, line) // there is nowhere else to report it
}

// parameters lists the request's parameters as name=value. A token that was sent as one is masked. Keys are never
// logged, so a key appears as the start of its SHA-256 hash.
func (a *audit) parameters(r *http.Request, route route) string {
	values := r.Form // includes the body's parameters, if the handler has read them
	if values == nil {
		values = r.URL.Query()
	}
	var all []string
	if key, err := keyParameter(r.URL.RawQuery); err == nil {
		all = append(all, fmt.Sprintf("key_sha256=%.8x", sha256.Sum256(key)))
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		// An unknown parameter can be a key under a wrong name, or the rest of one whose & was not encoded.
		if name == "key" || name == "key_base64" || route.role == roleKeys && name != "limit" {
			continue
		}
		for _, value := range values[name] {
			if strings.Contains(strings.ToLower(name), "token") {
				all = append(all, a.text(name)+"=(secret)")
			} else if value != "" {
				all = append(all, a.text(name)+"="+a.text(value))
			}
		}
	}
	return truncate(strings.Join(all, " "), maxParameters)
}

// text quotes s if it could be mistaken for more than one name or value.
func (a *audit) text(s string) string {
	if a.isToken(s) {
		return "(secret)"
	}
	s = truncate(s, maxParameter)
	if strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' || r == '"' || r == '=' }) {
		return strconv.Quote(s)
	}
	return s
}

func truncate(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	return strings.ToValidUTF8(s[:limit], "") + "..."
}

// recorder notes the status of a reply.
type recorder struct {
	http.ResponseWriter
	status int
}

func (r *recorder) WriteHeader(status int) {
	r.status = status
	r.ResponseWriter.WriteHeader(status)
}

func (r *recorder) Write(p []byte) (int, error) {
	if r.status == 0 {
		r.status = http.StatusOK
	}
	return r.ResponseWriter.Write(p)
}

// Unwrap serves http.ResponseController.
func (r *recorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }

// refusalLog reports refused strangers in at most one line for each summaryInterval. It logs nothing that they sent.
type refusalLog struct {
	log *slog.Logger

	mu      sync.Mutex
	next    time.Time
	omitted int
}

func (l *refusalLog) note(remote, action string, reason error) {
	l.mu.Lock()
	now, omitted := time.Now(), l.omitted
	if now.Before(l.next) {
		l.omitted++
		l.mu.Unlock()
		return
	}
	l.next, l.omitted = now.Add(summaryInterval), 0
	l.mu.Unlock()
	l.log.Warn("the admin port refused a caller",
		"remote", remote, "action", action, "reason", reason, "omitted_before", omitted)
}
