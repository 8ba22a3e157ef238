package web

import (
	"errors"
	"net/http"

	"kai/node/console"
)

func serveRecover(rec Source, r *http.Request) (console.Recovery, error) {
	if err := checkConfirmed(rec, r); err != nil {
		return console.Recovery{}, err
	}
	return rec.Recover()
}

func checkConfirmed(rec Source, r *http.Request) error {
	if lost := rec.Lost(); r.FormValue("confirm") != lost.Cluster || lost.Cluster == "" {
		return errors.New("not confirmed: this is cluster " + lost.Cluster)
	}
	return nil
}

func serveWithoutBucket(v Source, r *http.Request) (console.Recovery, error) {
	if err := checkConfirmed(v, r); err != nil {
		return console.Recovery{}, err
	}
	return v.ServeWithoutBucket(), nil
}
