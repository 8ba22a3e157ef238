package web

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/console"
	"kai/node/internal/base/secure"
)

const (
	adminToken, nextToken = "admin-0123456789abcdef", "next-0123456789abcdef"
	readToken, wrongToken = "read-0123456789abcdef", "wrong-0123456789abcdef"
)

var bothTokens = &Access{AdminTokens: []string{adminToken, nextToken}, ReadTokens: []string{readToken}}

// keysRoute keeps the role under test whichever routes have it.
var keysRoute = route{"GET", "/api/test/keys", roleKeys, nil, ""}

// stubbed returns the route table with handlers that only answer 204.
func stubbed() []route {
	table := append(slices.Clone(routes), keysRoute)
	for i := range table {
		table[i].handler = fixed(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })
	}
	return table
}

// request comes from the kai command on the node's machine. headers are pairs of name and value.
func request(method, target, token string, body io.Reader, headers ...string) *http.Request {
	r := httptest.NewRequest(method, target, body)
	r.Host, r.RemoteAddr = "127.0.0.1:11214", "127.0.0.1:50000"
	r.Header.Set(console.ActionHeader, "1")
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	for pair := range slices.Chunk(headers, 2) {
		switch pair[0] {
		case "Host":
			r.Host = pair[1]
		case "Remote":
			r.RemoteAddr = pair[1]
		default:
			r.Header.Set(pair[0], pair[1])
		}
	}
	return r
}

func reply(h http.Handler, r *http.Request) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

// unreadable fails the test if it is read.
type unreadable struct{ t *testing.T }

func (u unreadable) Read([]byte) (int, error) {
	u.t.Error("the body was read")
	return 0, io.EOF
}

func TestEveryRouteRequiresItsRole(t *testing.T) {
	const ok, missing, denied = http.StatusNoContent, http.StatusUnauthorized, http.StatusForbidden
	readOnly := &Access{ReadTokens: []string{readToken}}
	reloaded := &Access{AdminTokens: []string{adminToken}, Tokens: func() (admin, read []string) {
		return []string{nextToken, readToken}, []string{readToken}
	}}
	for name, c := range map[string]struct {
		access            *Access
		token             string
		read, admin, keys int
	}{
		"no token":                   {bothTokens, "", missing, missing, missing},
		"wrong token":                {bothTokens, wrongToken, missing, missing, missing},
		"prefix of the token":        {bothTokens, adminToken[:20], missing, missing, missing},
		"read token":                 {bothTokens, readToken, ok, denied, denied},
		"admin token":                {bothTokens, adminToken, ok, ok, ok},
		"second admin token":         {bothTokens, nextToken, ok, ok, ok},
		"read-only node, no token":   {readOnly, "", missing, missing, missing},
		"read-only node, read token": {readOnly, readToken, ok, denied, denied},
		"reloaded token":             {reloaded, nextToken, ok, ok, ok},
		"token before a reload":      {reloaded, adminToken, missing, missing, missing},
		"token in both lists":        {reloaded, readToken, ok, denied, denied},
		"node without tokens":        {nil, "", ok, ok, ok},
		"token that is not needed":   {nil, wrongToken, ok, ok, ok},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := newGuard(stubbed(), Options{Access: c.access})
			defer g.audit.flush()
			for _, r := range stubbed() {
				want := map[role]int{
					roleOpen: ok, roleMetrics: c.read, roleRead: c.read, roleAdmin: c.admin, roleKeys: c.keys,
				}[r.role]
				var body io.Reader
				if want != ok {
					body = unreadable{t}
				}
				w := reply(g, request(r.method, r.path, c.token, body))
				if w.Code != want || (w.Header().Get("WWW-Authenticate") != "") != (want == missing) {
					t.Errorf("%s, %s: %d %v, want %d", name, r.pattern(), w.Code, w.Header(), want)
				}
				var refusal console.Refusal
				if _ = json.Unmarshal(w.Body.Bytes(), &refusal); want != ok && !strings.Contains(refusal.Error, "KAI_ADMIN_") {
					t.Errorf("%s, %s: %q does not name the fix", name, r.pattern(), w.Body)
				}
			}
		})
	}
}

func TestOnlyHealthChecksAndStaticFilesAreOpen(t *testing.T) {
	for _, r := range routes {
		open := slices.Contains([]string{"/", "/livez", "/readyz", "/settledz"}, r.path)
		if !r.hasValidRole() || (r.role == roleOpen) != open {
			t.Errorf("%s has role %q", r.pattern(), r.role)
		}
	}
	g := newGuard(routes, Options{Source: &fake{}, Access: bothTokens})
	for want, targets := range map[int][]string{
		http.StatusOK: {"GET /", "HEAD /livez", "GET /readyz", "GET /console.js", "GET /style.css"},
		http.StatusUnauthorized: {
			"GET /nowhere", "GET /api/", "GET /livez/", "GET /livez/../api/status", "GET //metrics", "GET /%6detrics",
			"GET /console.js/../metrics", "HEAD /metrics", "POST /livez", "PUT /", "OPTIONS /api/drain",
			"GET /debug/pprof", "GET /debug/pprof/heap", "GET /metrics?access_token=" + adminToken,
		},
	} {
		for _, target := range targets {
			method, path, _ := strings.Cut(target, " ")
			if w := reply(g, request(method, "http://localhost"+path, "", nil)); w.Code != want {
				t.Errorf("%s: %d, want %d", target, w.Code, want)
			}
		}
	}
	if w := reply(g, request("GET", "/nowhere", readToken, nil)); w.Code != http.StatusNotFound {
		t.Errorf("an unknown path with a token: %d", w.Code)
	}
}

func TestRoutesWithoutAValidRoleAreNotServed(t *testing.T) {
	never := fixed(func(_ http.ResponseWriter, r *http.Request) { t.Errorf("%s was served", r.URL) })
	table := []route{
		{"GET", "/a", "", never, ""}, {"GET", "/b", anonymous, never, ""},
		{"POST", "/c", roleRead, never, ""}, {"POST", "/d", roleOpen, never, ""},
	}
	g := newGuard(table, Options{Access: bothTokens})
	for _, r := range table {
		if w := reply(g, request(r.method, r.path, adminToken, nil)); w.Code != http.StatusNotFound {
			t.Errorf("%s: %d", r.pattern(), w.Code)
		}
	}
}

func TestReadinessGivesReasonsOnlyWithAToken(t *testing.T) {
	g := newGuard(routes, Options{Source: &fake{reasons: []string{"10.0.0.7 is down"}}, Access: bothTokens})
	for token, want := range map[string]bool{"": false, wrongToken: false, readToken: true} {
		w := reply(g, request("GET", "/readyz", token, nil))
		if w.Code != http.StatusServiceUnavailable || strings.Contains(w.Body.String(), "10.0.0.7") != want {
			t.Errorf("token %q: %d %q", token, w.Code, w.Body)
		}
	}
}

func TestSessionReportsTheRole(t *testing.T) {
	g := newGuard(routes, Options{Source: &fake{}, Access: bothTokens})
	refusal := errReadToken.Error()
	for token, want := range map[string]console.Session{
		adminToken: {Role: "admin", CanChange: true, CanReadKeys: true},
		readToken:  {Role: "read", ChangeRefusal: refusal, KeysRefusal: refusal},
	} {
		var got console.Session
		w := reply(g, request("GET", "/api/session", token, nil, "Remote", "192.0.2.1:1"))
		if err := json.Unmarshal(w.Body.Bytes(), &got); err != nil || got != want {
			t.Errorf("%+v, %v; want %+v", got, err, want)
		}
	}
}

func TestOnlyTheConsolesOwnPageMayAct(t *testing.T) {
	g := newGuard(stubbed(), Options{Access: bothTokens})
	for name, c := range map[string]struct {
		want    int
		headers []string
	}{
		"over HTTP":          {204, []string{"Host", "kai.example:11214", "Origin", "http://kai.example:11214"}},
		"behind a TLS proxy": {204, []string{"Origin", "https://kai.example", "Sec-Fetch-Site", "same-origin", "Via", "x"}},
		"another site":       {403, []string{"Origin", "https://other.example", "Sec-Fetch-Site", "cross-site"}},
		"another port":       {403, []string{"Origin", "http://127.0.0.1:3000", "Sec-Fetch-Site", "same-site"}},
		"an older browser":   {403, []string{"Origin", "http://other.example"}},
		"a sandboxed frame":  {403, []string{"Origin", "null"}},
		"a form":             {403, []string{"Sec-Fetch-Site", "same-origin", console.ActionHeader, ""}},
	} {
		if w := reply(g, request("POST", "/api/drain", adminToken, nil, c.headers...)); w.Code != c.want {
			t.Errorf("%s: %d %s", name, w.Code, w.Body)
		}
	}
}

// logged returns options whose logger discards everything below level, and a function that returns the new lines.
func logged(t *testing.T, source Source, level slog.Level) (Options, func() []map[string]any) {
	var out bytes.Buffer
	log := slog.New(slog.NewJSONHandler(&out, &slog.HandlerOptions{Level: level}))
	return Options{Source: source, Access: bothTokens, Logger: log}, func() (lines []map[string]any) {
		t.Helper()
		if strings.Contains(out.String(), "0123456789abcdef") {
			t.Errorf("a token is in the log: %s", &out)
		}
		for text := range strings.Lines(out.String()) {
			var line map[string]any
			if err := json.Unmarshal([]byte(text), &line); err != nil {
				t.Fatal(err)
			}
			lines = append(lines, line)
		}
		out.Reset()
		return lines
	}
}

func TestFailuresAreThrottledAndLoggedSparingly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, lines := logged(t, nil, slog.LevelDebug)
		g := newGuard(stubbed(), o)
		delay := func(path, token string, headers ...string) time.Duration {
			began := time.Now()
			reply(g, request("GET", path, token, nil, headers...))
			return time.Since(began)
		}
		for range 100 {
			if delay("/metrics", "") > 0 {
				t.Fatal("a request without a token was delayed")
			}
		}
		for range 20 {
			delay("/readyz", wrongToken)
		}
		if wrong, right := delay("/metrics", wrongToken), delay("/metrics", readToken); wrong != secure.MaxDelay ||
			right != wrong {
			t.Errorf("a wrong token waits %s, a right one %s", wrong, right)
		}
		if d := delay("/readyz", "") + delay("/livez", wrongToken); d > 0 {
			t.Errorf("health checks wait %s", d)
		}
		// One of two other sources may share the throttle's slot.
		if d := min(delay("/metrics", readToken, "Remote", "192.0.2.1:1"),
			delay("/metrics", readToken, "Remote", "192.0.2.2:1")); d > 0 {
			t.Errorf("other sources wait %s", d)
		}
		if got := lines(); len(got) != 2 || got[1]["omitted_before"].(float64) < 100 {
			t.Errorf("121 refusals were logged as %v", got)
		}
	})
}

func TestChangesAndKeyReadsAreAudited(t *testing.T) {
	o, lines := logged(t, nil, slog.LevelError)
	g := newGuard(stubbed(), o)
	for _, r := range stubbed() {
		reply(g, request(r.method, r.path, nextToken, nil))
		got := lines()
		if r.method == "GET" && r.role != roleKeys {
			if len(got) > 0 {
				t.Errorf("%s: %v", r.pattern(), got)
			}
		} else if len(got) != 1 || got[0]["action"] != r.pattern() || got[0]["outcome"] != "ok" ||
			got[0]["role"] != "admin" || got[0]["token"] != "KAI_ADMIN_TOKEN[2]" || got[0]["remote"] != "127.0.0.1" {
			t.Errorf("%s: %v", r.pattern(), got)
		}
	}
	g.audit.flush()
	for query, want := range map[string]string{
		"undo=true&node=a+b%0Aadmin%3D1&shrink=":   `node="a b\nadmin=1" undo=true`,
		"key=abc":                                  "key_sha256=ba7816bf8f01cfea",
		"confirm=" + readToken + "&api_token=1234": "api_token=(secret) confirm=(secret)",
		"node=" + strings.Repeat("x", 5000):        "node=" + strings.Repeat("x", maxParameter) + "...",
	} {
		reply(g, request("POST", "/api/drain?"+query, readToken, nil))
		if got := lines(); len(got) != 1 || got[0]["parameters"] != want || got[0]["outcome"] != "denied" ||
			got[0]["token"] != "KAI_ADMIN_READ_TOKEN[1]" {
			t.Errorf("%.50s: %v", query, got)
		}
	}
}

func TestAuditHasTheHashOfTheInspectedKeyAndNoPartOfIt(t *testing.T) {
	o, lines := logged(t, nil, slog.LevelInfo)
	g := newGuard(stubbed(), o)
	for query, want := range map[string]string{
		"key_base64=YStiPj8+":  "key_sha256=0254d39aad541584", // a+b>?>
		"key=abc&user=private": "key_sha256=ba7816bf8f01cfea",
		"name=private":         "",
		"limit=10":             "limit=10",
	} {
		reply(g, request("GET", keysRoute.path+"?"+query, adminToken, nil))
		if got := lines(); len(got) != 1 || got[0]["parameters"] != want {
			t.Errorf("%s: %v", query, got)
		}
	}
}

func TestRestoreBatchesAreSummarized(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, lines := logged(t, &vault{got: map[string]string{}}, slog.LevelInfo)
		g := newGuard(routes, o)
		batch := console.AppendRecord(nil, []byte("k"), []byte("one"))
		for range 1000 {
			reply(g, request("POST", "/api/restore?overwrite=true", adminToken, bytes.NewReader(batch)))
		}
		reply(g, request("POST", "/api/restore?overwrite=true", adminToken, bytes.NewReader(batch[:8])))
		synctest.Sleep(summaryInterval)
		var got []string
		for _, l := range lines() {
			got = append(got, fmt.Sprint(l["parameters"], " ", l["outcome"], " ", l["requests"], l["bytes"]))
		}
		want := []string{"overwrite=true ok 1 10", "overwrite=true refused 1 8", "overwrite=true ok 999 9990"}
		if !slices.Equal(got, want) {
			t.Errorf("%q, want %q", got, want)
		}
	})
}

// zeros is an endless body that counts what is taken from it.
type zeros struct{ taken int64 }

func (z *zeros) Read(p []byte) (int, error) {
	clear(p)
	z.taken += int64(len(p))
	return len(p), nil
}

func TestEveryRouteLimitsItsBody(t *testing.T) {
	g := newGuard(stubbed(), Options{Access: bothTokens})
	for _, route := range stubbed() {
		r := request(route.method, route.path, adminToken, unreadable{t})
		if r.ContentLength = maxBody + 1; route.takesRecords() {
			r.ContentLength = maxRecordsBody + 1
		}
		if w := reply(g, r); w.Code != http.StatusRequestEntityTooLarge || w.Header().Get("Connection") != "close" {
			t.Errorf("%s with a declared length: %d %v", route.pattern(), w.Code, w.Header())
		}
		if route.takesRecords() {
			continue
		}
		var body zeros
		w := reply(g, request(route.method, route.path, adminToken, &body, "Content-Type", "multipart/form-data; boundary=b"))
		if route.role == roleOpen && body.taken > 0 || route.role != roleOpen && (w.Code != 413 || body.taken > maxBody+1) {
			t.Errorf("%s, chunked: %d after %d bytes", route.pattern(), w.Code, body.taken)
		}
	}
}

// sink accepts large records and keeps none.
type sink struct{ fake }

func (*sink) MaxRecord() int { return 1 << 20 }

func (*sink) Restore(
	_ context.Context, _ console.RestoreOptions, next recordReader,
) (_ console.Restoration, err error) {
	for err == nil {
		_, _, err = next()
	}
	return console.Restoration{}, err
}

func TestChunkedRestoreStopsAtTheLimit(t *testing.T) {
	record := console.AppendRecord(nil, []byte("k"), make([]byte, 1<<20))
	var records []io.Reader
	for range maxRecordsBody>>20 + 1 {
		records = append(records, bytes.NewReader(record))
	}
	w := reply(Handler(&sink{}), request("POST", "/api/restore", "", io.MultiReader(records...)))
	if w.Code != http.StatusRequestEntityTooLarge {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}

func TestSmallFormsStillCarryParameters(t *testing.T) {
	var parts bytes.Buffer
	form := multipart.NewWriter(&parts)
	if err := form.WriteField("shrink", "true"); err != nil || form.Close() != nil {
		t.Fatal(err)
	}
	for kind, body := range map[string]string{
		form.FormDataContentType(): parts.String(), "application/x-www-form-urlencoded": "shrink=true",
	} {
		source := &operator{}
		o, lines := logged(t, source, slog.LevelInfo)
		r := request("POST", "/api/drain", adminToken, strings.NewReader(body), "Content-Type", kind)
		w := reply(newGuard(routes, o), r)
		if got := lines(); w.Code != http.StatusOK || !source.shrink || got[0]["parameters"] != "shrink=true" {
			t.Errorf("%s: %d %s, %v", kind, w.Code, w.Body, got)
		}
	}
}
