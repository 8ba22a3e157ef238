package console

import (
	"errors"
	"net/http"
	"strconv"
	"strings"
)

// Operator is a Source that can do more: then the console answers
//
//	GET  /api/ring   Ring
//	GET  /api/plan   Plan; without=NODE (any number), with=3, zone=Z (any number), weight=2
//	GET  /api/drain  Drain
//	POST /api/drain  Drain, after it was asked for; node=ID refuses if this is another node, undo=true takes it back, shrink=true: be it that partitions have fewer replicas then
//
// A POST needs the header ActionHeader, and the admin token if the node has tokens.
type Operator interface {
	// Ring and Drain answer from memory, but Ring may wait a moment for what other nodes tell.
	Ring() Ring
	Drain() Drain
	// Plan refuses what it does not understand.
	Plan(PlanQuery) (Plan, error)
	// SetDrain asks for a drain, or takes it back; an error says why not. With shrink too few others for as many replicas are no reason: they hold fewer then.
	SetDrain(on, shrink bool) error
}

func servePlan(op Operator, r *http.Request) (Plan, error) {
	q, err := planQuery(r)
	if err != nil {
		return Plan{}, badRequest(err)
	}
	plan, err := op.Plan(q)
	return plan, badRequest(err)
}

func serveDrain(op Operator, r *http.Request) (Drain, error) {
	if want := r.FormValue("node"); want != "" && want != op.Drain().NodeID {
		return Drain{}, errors.New("this is node " + op.Drain().NodeID + ", not " + want +
			": run kai drain on that node's machine, or make its KAI_ADMIN_LISTEN reachable from here")
	}
	if err := op.SetDrain(r.FormValue("undo") != "true", r.FormValue("shrink") == "true"); err != nil {
		return Drain{}, err
	}
	return op.Drain(), nil
}

// Refusal is what a request that was refused is answered with.
type Refusal struct {
	Error string `json:"error"`
}

func refuse(w http.ResponseWriter, code int, err error) { answer(w, code, Refusal{err.Error()}) }

func planQuery(r *http.Request) (q PlanQuery, err error) {
	values := r.URL.Query()
	q.Without, q.Zones = values["without"], values["zone"]
	if s := values.Get("with"); s != "" {
		if q.With, err = strconv.Atoi(s); err != nil || q.With < 0 || q.With > MaxWith {
			return q, errors.New("with must be a number from 0 to " + strconv.Itoa(MaxWith))
		}
	}
	if s := strings.TrimSpace(values.Get("weight")); s != "" {
		if q.Weight, err = strconv.ParseFloat(s, 64); err != nil {
			return q, errors.New("weight must be a number, for example 2")
		}
	}
	return q, nil
}
