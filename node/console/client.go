// Package console has the types of a node's HTTP API, and a client for it.
package console

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"

	"go.opentelemetry.io/otel/propagation"
)

// ActionHeader must be present, with any value, in a request that changes something. A page of another site cannot
// send it, because the admin port never grants a CORS preflight.
const ActionHeader = "Kai-Action"

// ErrUnreachable means that no node answered at the address.
var ErrUnreachable = errors.New("no node answers")

// ErrRefused means that the node understood, and says why it will not.
var ErrRefused = errors.New("refused")

// ErrDenied means that the node refused the caller's token, or the lack of one. It is also an ErrRefused.
var ErrDenied error = denied{}

type denied struct{}

func (denied) Error() string { return "access denied" }
func (denied) Unwrap() error { return ErrRefused }

// statusError is an unexpected HTTP status.
type statusError struct {
	error
	code int
}

// ErrTLS means that the node's certificate is not trusted, or that the node does not speak TLS.
var ErrTLS = errors.New("no secure connection")

// Client asks the admin port of a node. The zero Client lacks an address.
type Client struct {
	// Addr is host:port.
	Addr string
	// HTTP may be nil: a client that uses no proxy and keeps no connection. Bound calls by their
	// context. Its transport adds the token, if the node requires one.
	HTTP *http.Client
	// TLS selects HTTPS.
	TLS bool
}

// URL returns the scheme and address of the admin port.
func (c Client) URL() string {
	if c.TLS {
		return "https://" + c.Addr
	}
	return "http://" + c.Addr
}

// maxAnswer bounds what a Client reads: enough for thousands of nodes, and for as many partitions as there can be, all of them lost.
const maxAnswer = 64 << 20

// Status asks for the node's Status.
func (c Client) Status(ctx context.Context) (Status, error) {
	return getJSON[Status](ctx, c, "/api/status")
}

// Ready asks whether the node may take traffic. A node that answers "not ready" is no error.
func (c Client) Ready(ctx context.Context) (Readiness, error) {
	return getJSON[Readiness](ctx, c, "/readyz")
}

// Ring asks who holds how much.
func (c Client) Ring(ctx context.Context) (Ring, error) {
	return getJSON[Ring](ctx, c, "/api/ring")
}

// Plan asks what would move. Refusals are errors.
func (c Client) Plan(ctx context.Context, q PlanQuery) (Plan, error) {
	values := url.Values{"without": q.Without, "zone": q.Zones}
	if q.With > 0 {
		values.Set("with", strconv.Itoa(q.With))
	}
	if q.Weight != 0 {
		values.Set("weight", strconv.FormatFloat(q.Weight, 'f', -1, 64))
	}
	return getJSON[Plan](ctx, c, "/api/plan?"+values.Encode())
}

// Drain asks how far the node is with handing over.
func (c Client) Drain(ctx context.Context) (Drain, error) {
	return getJSON[Drain](ctx, c, "/api/drain")
}

// SetDrain has the node hand over all it holds, or take partitions again. It is refused if the node there is not
// the named one; "" is any. shrink: see Operator.
func (c Client) SetDrain(ctx context.Context, node string, on, shrink bool) (Drain, error) {
	query := url.Values{"node": {node}, "undo": {strconv.FormatBool(!on)}, "shrink": {strconv.FormatBool(shrink)}}
	return postJSON[Drain](ctx, c, "/api/drain?"+query.Encode(), nil)
}

// Lost asks which partitions have lost their quorum.
func (c Client) Lost(ctx context.Context) (Recovery, error) {
	return getJSON[Recovery](ctx, c, "/api/recover")
}

// Recover has the node recover them; confirm is the cluster's name.
func (c Client) Recover(ctx context.Context, confirm string) (Recovery, error) {
	return postJSON[Recovery](ctx, c, "/api/recover?"+url.Values{"confirm": {confirm}}.Encode(), nil)
}

// Restore has the node take records, as AppendRecord wrote them, over newer ones if they are to be overwritten.
func (c Client) Restore(ctx context.Context, records []byte, overwrite bool) (Restoration, error) {
	path := "/api/restore?overwrite=" + strconv.FormatBool(overwrite)
	return postJSON[Restoration](ctx, c, path, bytes.NewReader(records))
}

// get fills into from the JSON at path. Errors wrap ErrUnreachable if there was no answer at all.
func getJSON[T any](ctx context.Context, c Client, path string) (reply T, err error) {
	err = c.send(ctx, http.MethodGet, path, nil, &reply)
	return reply, err
}

func postJSON[T any](ctx context.Context, c Client, path string, body io.Reader) (reply T, err error) {
	err = c.send(ctx, http.MethodPost, path, body, &reply)
	return reply, err
}

func (c Client) send(ctx context.Context, method, path string, body io.Reader, into any) error {
	req, err := http.NewRequestWithContext(ctx, method, c.URL()+path, body)
	if err != nil {
		return fmt.Errorf("admin address %q: %w", c.Addr, err)
	}
	req.Header.Set("Accept", "application/json")
	propagation.TraceContext{}.Inject(ctx, propagation.HeaderCarrier(req.Header))
	if method != http.MethodGet {
		req.Header.Set(ActionHeader, "1")
	}
	client := c.HTTP
	if client == nil {
		client = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	}
	res, err := client.Do(req)
	if err != nil {
		return c.explain(errors.Unwrap(err))
	}
	defer func() { _ = res.Body.Close() }()
	if res.StatusCode >= 400 && res.StatusCode < 500 {
		var r Refusal
		_ = json.NewDecoder(io.LimitReader(res.Body, maxAnswer)).Decode(&r) // a proxy may answer in another format
		if res.StatusCode == http.StatusUnauthorized || res.StatusCode == http.StatusForbidden {
			return fmt.Errorf("%w at %s: %s", ErrDenied, c.URL(), cmp.Or(r.Error, res.Status))
		}
		if r.Error != "" {
			return fmt.Errorf("%w: %s", ErrRefused, r.Error)
		}
	}
	if res.StatusCode != http.StatusOK && res.StatusCode != http.StatusServiceUnavailable {
		err := fmt.Errorf("%s%s returned %s: check that this is the admin port of a node", c.URL(), path, res.Status)
		return statusError{err, res.StatusCode}
	}
	if err := json.NewDecoder(io.LimitReader(res.Body, maxAnswer)).Decode(into); err != nil {
		return fmt.Errorf("%s%s did not return a Kai response: %w", c.URL(), path, err)
	}
	return nil
}

// explain classifies the error of a request that got no response.
func (c Client) explain(err error) error {
	if errors.Is(err, http.ErrSchemeMismatch) {
		return fmt.Errorf("%w to %s: the port does not use TLS; set KAI_ADMIN_TLS_CERT_FILE on the node, "+
			"or use --admin http://%s", ErrTLS, c.URL(), c.Addr)
	}
	if untrusted, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return fmt.Errorf("%w to %s: %w", ErrTLS, c.URL(), untrusted.Err)
	}
	return fmt.Errorf("%w at %s: %w", ErrUnreachable, c.URL(), err)
}
