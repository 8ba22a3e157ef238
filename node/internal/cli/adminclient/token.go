package adminclient

import (
	"net/http"
	"sync"
)

// roundTripper is a function, so that printing a client cannot show the token.
type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// withToken adds the token to requests. Before the first plaintext request to an address, it asks whether the port
// requires TLS. If so, the request goes without the token and gets the node's hint, so that an operator who forgets
// https:// does not expose the token.
func withToken(next http.RoundTripper, token string) http.RoundTripper {
	var acceptsPlaintext sync.Map // a set of addresses
	return roundTripper(func(r *http.Request) (*http.Response, error) {
		if _, known := acceptsPlaintext.Load(r.URL.Host); !known && r.URL.Scheme == "http" {
			switch required, err := requiresTLS(next, r); {
			case err != nil:
				if r.Body != nil {
					_ = r.Body.Close()
				}
				return nil, err
			case required:
				return next.RoundTrip(r)
			}
			acceptsPlaintext.Store(r.URL.Host, true)
		}
		r = r.Clone(r.Context())
		r.Header.Set("Authorization", "Bearer "+token)
		return next.RoundTrip(r)
	})
}

// requiresTLS asks r's server for the console's page, which needs no token. A port with TLS answers 400.
func requiresTLS(transport http.RoundTripper, r *http.Request) (bool, error) {
	probe, err := http.NewRequestWithContext(r.Context(), http.MethodHead, "http://"+r.URL.Host+"/", nil)
	if err != nil {
		return false, err
	}
	res, err := transport.RoundTrip(probe)
	if err != nil {
		return false, err
	}
	return res.StatusCode == http.StatusBadRequest, res.Body.Close()
}
