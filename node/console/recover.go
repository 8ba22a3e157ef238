package console

import (
	"context"
	"errors"
	"net/http"
	"net/url"
)

func serveRecover(rec Source, r *http.Request) (Recovery, error) {
	if err := checkConfirmed(rec, r); err != nil {
		return Recovery{}, err
	}
	return rec.Recover()
}

func checkConfirmed(rec Source, r *http.Request) error {
	if lost := rec.Lost(); r.FormValue("confirm") != lost.Cluster || lost.Cluster == "" {
		return errors.New("not confirmed: this is cluster " + lost.Cluster)
	}
	return nil
}

func serveWithoutBucket(v Source, r *http.Request) (Recovery, error) {
	if err := checkConfirmed(v, r); err != nil {
		return Recovery{}, err
	}
	return v.ServeWithoutBucket(), nil
}

// ServeWithoutBucket lets a node serve that waits for its bucket. confirm is the cluster's name.
func (c Client) ServeWithoutBucket(ctx context.Context, confirm string) (Recovery, error) {
	return postJSON[Recovery](ctx, c, "/api/recover/without-bucket?"+url.Values{"confirm": {confirm}}.Encode(), nil)
}
