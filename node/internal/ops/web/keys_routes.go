package web

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"kai/node/console"
)

const maxKeyBytes = 250

func serveInspectKey(source Source, r *http.Request) (console.KeyInspection, error) {
	key, err := keyParameter(r.URL.RawQuery)
	if err != nil {
		return console.KeyInspection{}, badRequest(err)
	}
	return source.InspectKey(r.Context(), key)
}

// keyParameter returns the key that a query string names. Its errors do not repeat the key.
func keyParameter(rawQuery string) (key []byte, err error) {
	values, err := url.ParseQuery(rawQuery)
	if err != nil {
		return nil, errors.New("the query string is malformed: percent-encode the key")
	}
	if len(values["key"])+len(values["key_base64"]) != 1 {
		return nil, errors.New("give exactly one of the parameters key and key_base64")
	}
	if key = []byte(values.Get("key")); values.Has("key_base64") {
		// A plus sign that was not percent-encoded arrives as a space.
		encoded := strings.ReplaceAll(values.Get("key_base64"), " ", "+")
		if key, err = base64.StdEncoding.DecodeString(encoded); err != nil {
			return nil, fmt.Errorf("key_base64 is not standard base64: %w", err)
		}
	}
	if len(key) == 0 || len(key) > maxKeyBytes {
		return nil, fmt.Errorf("the key has %d bytes, but must have 1 to %d", len(key), maxKeyBytes)
	}
	return key, nil
}

func serveTopKeys(source Source, r *http.Request) (console.TopKeys, error) {
	limit, err := parseLimit(r.URL.Query().Get("limit"), console.DefaultTopKeys, console.MaxTopKeys)
	if err != nil {
		return console.TopKeys{}, err
	}
	return source.TopKeys(r.Context(), limit)
}
