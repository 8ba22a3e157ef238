//go:build unix

package main

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"
)

// model is a cluster whose data is in one store. It calls after with the name of each operation.
type model struct {
	store *store
	book  *ledger
	after func(operation string)

	// The store's lock guards these.
	omitted           string // from the nodes' logs
	volumes           []string
	alarms, newAlarms []string
}

func newModel(t *testing.T) *model {
	s, l := newStore(t)
	l.fills = 2
	return &model{store: s, book: l, after: func(string) {}}
}

func (m *model) hasLogged(_ context.Context, _, message string) (has bool, _ error) {
	m.store.with(func() { has = message != m.omitted })
	return has, nil
}

func (m *model) list(of *[]string) (names []string, _ error) {
	m.store.with(func() { names = slices.Clone(*of) })
	return names, nil
}

func (m *model) retainedVolumes(context.Context) ([]string, error)   { return m.list(&m.volumes) }
func (m *model) firing(context.Context) ([]string, error)            { return m.list(&m.alarms) }
func (m *model) raised(context.Context, time.Time) ([]string, error) { return m.list(&m.newAlarms) }

func (m *model) await(_ context.Context, _ time.Duration, pending func() error) error {
	return pending()
}

func (m *model) did(operation string) error {
	m.store.with(func() { m.after(operation) })
	return nil
}

func (m *model) scale(_ context.Context, count int) error { return m.did(fmt.Sprint("scale ", count)) }
func (m *model) replace(context.Context, string) error    { return m.did("replace") }
func (m *model) refresh(context.Context) error            { return m.did("refresh") }

func (m *model) awaitNodes(_ context.Context, count int, _ ...string) ([]string, error) {
	return make([]string, count), nil
}

func (m *model) shell(_ context.Context, _, script string) (string, error) {
	s := m.store
	s.with(func() {
		switch {
		case strings.Contains(script, "kai backup create"):
			s.snapshot = maps.Clone(s.data)
		case strings.Contains(script, "kai delete"):
			clear(s.data)
		case strings.Contains(script, "kai backup restore"):
			maps.Copy(s.data, s.snapshot)
		case script == "systemctl stop kai":
			m.alarms, m.newAlarms = []string{degradedAlarm}, []string{degradedAlarm}
		case script == "systemctl start kai":
			m.alarms = nil
		}
	})
	return "", m.did(script)
}

func (m *model) ledger(ctx context.Context, action string) (string, error) {
	answer := httptest.NewRecorder()
	m.book.ServeHTTP(answer, httptest.NewRequestWithContext(ctx, http.MethodPost, "/"+action, nil))
	return answer.Body.String(), nil
}

func TestProofNamesTheStepThatFails(t *testing.T) {
	lose := func(m *model) { delete(m.store.data, keyName(1)) }
	stall := func(m *model) { m.book.lastAck = m.book.lastAck.Add(-2 * maxPause) }
	keep := func(m *model) { maps.Copy(m.store.data, m.store.snapshot) }
	omit := func(message string) func(*model) { return func(m *model) { m.omitted = message } }
	for _, c := range []struct {
		operation string
		fault     func(*model)
		want      string
	}{
		{"replace", lose, "replace a node: keys that LOST an acknowledged write: 1; ledger:1 holds"},
		{"refresh", lose, "refresh all nodes: keys that LOST"},
		{"scale 0", lose, "scale to zero and back: keys that LOST"},
		{"restore", lose, "delete and restore: keys that LOST"},
		{"delete", keep, "delete and restore: all keys were deleted, but"},
		{"refresh", stall, "refresh all nodes: no write was acknowledged"},
		{"scale 0", stall, "<nil>"},
		{"replace", omit(hookCompleted), "replace a node: a termination hook has timed out"},
		{"refresh", omit(released), "refresh all nodes: an instance was terminated although its disk"},
		{"scale 0", omit(hookCompleted), "scale to zero and back: a termination hook has timed out"},
		{"scale 0", omit(servesWhileLoading), "scale to zero and back: the cluster has not served while it loaded"},
		{"replace", func(m *model) { m.volumes = []string{"vol-1"} }, "replace a node: the volumes of released nodes"},
		{"refresh", func(m *model) { m.newAlarms = []string{fewAlarm} }, "refresh all nodes: the alarm few has fired"},
		{"stop kai", func(m *model) { m.alarms = nil }, "raise an alarm: the alarm degraded has not fired"},
		{"start kai", func(m *model) { m.alarms = []string{"disk"} }, "raise an alarm: alarms are still firing"},
	} {
		m := newModel(t)
		m.after = func(operation string) {
			if strings.Contains(operation, c.operation) {
				c.fault(m)
			}
		}
		_, err := prove(t.Context(), m, newProgress(io.Discard))
		contains(t, fmt.Sprint(err), c.want)
	}
}
