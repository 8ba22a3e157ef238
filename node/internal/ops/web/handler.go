package web

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"go.opentelemetry.io/otel/propagation"

	"kai/node/console"
)

func livez(w http.ResponseWriter, _ *http.Request) { text(w, http.StatusOK, "ok\n") }

func readyHandler(source Source) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) { readyz(w, r, source) }
}

func statusOf(source Source) console.Status {
	status := source.Status()
	status.Ready, status.Reasons = source.Ready()
	status.Security = new(source.Security())
	return status
}

// withHeaders continues the caller's trace, and sets the headers that limit a browser to what the console needs: its
// own script, style and API.
func withHeaders(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'")
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("Cache-Control", "no-store")
		next.ServeHTTP(w, r.WithContext(propagation.TraceContext{}.Extract(r.Context(), propagation.HeaderCarrier(r.Header))))
	})
}

func readyz(w http.ResponseWriter, r *http.Request, source Source) {
	ready, reasons := source.Ready()
	if _, known := callerOf(r); !known { // reasons name nodes, addresses and errors
		if reasons = nil; !ready {
			reasons = []string{"the reasons need a valid token"}
		}
	}
	code := http.StatusOK
	if !ready {
		code = http.StatusServiceUnavailable
	}
	if strings.Contains(r.Header.Get("Accept"), "application/json") {
		answer(w, code, console.Readiness{Ready: ready, Reasons: reasons})
		return
	}
	answers := []string{"ready"}
	if !ready {
		answers[0] = "not ready"
	}
	text(w, code, strings.Join(append(answers, reasons...), "\n")+"\n")
}

// statusError is an error with the HTTP status that reports it.
type statusError struct {
	error
	code int
}

// withStatus makes a route report err with code. It returns nil if err is nil.
func withStatus(code int, err error) error {
	if err == nil {
		return nil
	}
	return statusError{err, code}
}

func badRequest(err error) error { return withStatus(http.StatusBadRequest, err) }

// jsonHandler answers with the result of serve. An error without a status gets 409: the request is valid, but the node
// cannot serve it in its present state.
func jsonHandler[T any](source Source, serve func(Source, *http.Request) (T, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		result, err := serve(source, r)
		if e, ok := errors.AsType[statusError](err); ok {
			refuse(w, e.code, err)
		} else if err != nil {
			refuse(w, http.StatusConflict, err)
		} else {
			answer(w, http.StatusOK, result)
		}
	}
}

// parseLimit parses the optional parameter limit, which must be from 1 to most.
func parseLimit(value string, fallback, most int) (int, error) {
	limit, err := strconv.Atoi(cmp.Or(value, strconv.Itoa(fallback)))
	if err != nil || limit < 1 || limit > most {
		return 0, badRequest(fmt.Errorf("limit must be a number from 1 to %d", most))
	}
	return limit, nil
}

func text(w http.ResponseWriter, code int, body string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.WriteHeader(code)
	_, _ = fmt.Fprint(w, body) // a client that went away is none of our business
}

func answer(w http.ResponseWriter, code int, body any) {
	b, err := json.MarshalIndent(body, "", "  ")
	if err != nil {
		text(w, http.StatusInternalServerError, err.Error()+"\n")
		return
	}
	w.Header().Set("Content-Type", "application/json; charset=utf-8")
	w.WriteHeader(code)
	_, _ = w.Write(append(b, '\n'))
}
