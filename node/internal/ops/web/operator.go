package web

import (
	"errors"
	"net/http"
	"strconv"
	"strings"

	"kai/node/console"
)

func servePlan(op Source, r *http.Request) (console.Plan, error) {
	q, err := planQuery(r)
	if err != nil {
		return console.Plan{}, badRequest(err)
	}
	plan, err := op.Plan(q)
	return plan, badRequest(err)
}

func serveDrain(op Source, r *http.Request) (console.Drain, error) {
	if want := r.FormValue("node"); want != "" && want != op.Drain().NodeID {
		return console.Drain{}, errors.New("this is node " + op.Drain().NodeID + ", not " + want +
			": run kai drain on that node's machine, or make its KAI_ADMIN_LISTEN reachable from here")
	}
	if err := op.SetDrain(r.FormValue("undo") != "true", r.FormValue("shrink") == "true"); err != nil {
		return console.Drain{}, err
	}
	return op.Drain(), nil
}

func refuse(w http.ResponseWriter, code int, err error) {
	answer(w, code, console.Refusal{Error: err.Error()})
}

func planQuery(r *http.Request) (q console.PlanQuery, err error) {
	values := r.URL.Query()
	q.Without, q.Zones = values["without"], values["zone"]
	if s := values.Get("with"); s != "" {
		if q.With, err = strconv.Atoi(s); err != nil || q.With < 0 || q.With > console.MaxWith {
			return q, errors.New("with must be a number from 0 to " + strconv.Itoa(console.MaxWith))
		}
	}
	if s := strings.TrimSpace(values.Get("weight")); s != "" {
		if q.Weight, err = strconv.ParseFloat(s, 64); err != nil {
			return q, errors.New("weight must be a number, for example 2")
		}
	}
	return q, nil
}
