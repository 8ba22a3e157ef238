//go:build linux

package rig

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"

	"kai/node/console"
)

// jsonClient keeps no connections, because the tests restart their servers.
var jsonClient = &http.Client{Timeout: Slow / 2, Transport: &http.Transport{DisableKeepAlives: true}}

// requestJSON decodes a successful answer, unless answer is nil. token may be empty.
func requestJSON(method, url, token string, answer any) error {
	req, err := http.NewRequest(method, url, nil)
	if err != nil {
		return err
	}
	req.Header.Set(console.ActionHeader, "1")
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	res, err := jsonClient.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	switch {
	case err != nil:
		return err
	case res.StatusCode != http.StatusOK:
		return fmt.Errorf("%s %s: %s: %s", method, url, res.Status, body)
	case answer == nil:
		return nil
	}
	return json.Unmarshal(body, answer)
}

func AskJSON(url string, answer any) error { return requestJSON(http.MethodGet, url, "", answer) }

func (n *Node) AdminGet(path, token string, answer any) error {
	return requestJSON(http.MethodGet, "http://"+n.Admin()+path, token, answer)
}

// CallAdmin sends the credential of the node's own environment.
func (n *Node) CallAdmin(method, path string, answer any) error {
	return requestJSON(method, "http://"+n.Admin()+path, n.token(), answer)
}
