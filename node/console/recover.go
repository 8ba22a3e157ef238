package console

import (
	"errors"
	"net/http"
)

// Recoverer is a Source that can recover partitions: then the console answers
//
//	GET  /api/recover  Recovery: what is lost, and what would become of it
//	POST /api/recover  Recovery, with what was done; confirm=NAME, the cluster's name
//
// The POST is guarded as those of an Operator are.
type Recoverer interface {
	// Lost lists the partitions that have lost their quorum, and changes nothing.
	Lost() Recovery
	// Recover makes new generations of them. It may take half a minute; what is left then is listed as not done. A node that may have forgotten writes, and does not vote, only sees to it that it votes again.
	Recover() (Recovery, error)
}

func serveRecover(rec Recoverer, r *http.Request) (Recovery, error) {
	if lost := rec.Lost(); r.FormValue("confirm") != lost.Cluster || lost.Cluster == "" {
		return Recovery{}, errors.New("not confirmed: this is cluster " + lost.Cluster)
	}
	return rec.Recover()
}
