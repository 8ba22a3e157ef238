//go:build linux

package e2e

import (
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"time"

	"go.opentelemetry.io/proto/otlp/trace/v1"
)

// tree is one kept request: its root, and what is below it.
type tree struct {
	root   exported
	phases map[string][]exported // steps, by the name of their phase
}

// trees of requests that find their steps, by an operation and its outcome.
func (r *receiver) trees(op, outcome string) (all []tree) {
	r.mu.Lock()
	defer r.mu.Unlock()
	children := map[string][]exported{}
	for _, s := range r.spans {
		children[string(s.ParentSpanId)] = append(children[string(s.ParentSpanId)], s)
	}
	for _, s := range r.spans {
		if s.Kind != v1.Span_SPAN_KIND_SERVER || s.Name != op || s.text("kai.outcome") != outcome {
			continue
		}
		t := tree{s, map[string][]exported{}}
		for _, phase := range children[string(s.SpanId)] {
			if phase.Kind == v1.Span_SPAN_KIND_INTERNAL {
				t.phases[phase.Name] = append(t.phases[phase.Name], children[string(phase.SpanId)]...)
			}
		}
		all = append(all, t)
	}
	return all
}

func (t tree) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s %s %s by %s", hex.EncodeToString(t.root.TraceId), t.root.Name, t.root.text("kai.outcome"),
		t.root.node)
	for phase, steps := range t.phases {
		fmt.Fprintf(&b, "\n  %s", phase)
		for _, s := range steps {
			fmt.Fprintf(&b, "\n    %s to %s: %s, %v", s.Name, s.text("kai.peer.id"), s.text("kai.status"),
				time.Duration(s.EndTimeUnixNano-s.StartTimeUnixNano))
		}
	}
	return b.String()
}

// checkFastGet checks the trace of a get that replicas in zone z1 decided in one round trip. A busy machine may have
// hedged it, which adds a step that need not be answered. names has the nodes' names by ID.
func (t tree) checkFastGet(names map[string]string) error {
	root, resource := t.root, t.root.resource
	switch {
	case len(t.phases) != 1:
		return errors.New("it has more than one phase")
	case root.text("db.system.name") != "kai" || root.text("kai.key_hash") == "" || root.text("kai.node.name") == "":
		return fmt.Errorf("its attributes are %v", root.Attributes)
	case resource["service.name"] != "kai" || resource["service.instance.id"] != root.node,
		resource["kai.zone"] != "z1":
		return fmt.Errorf("its resource is %v", resource)
	}
	answered := 0
	for _, s := range t.phases["quorum.read"] {
		status := s.text("kai.status")
		switch {
		case names[s.text("kai.peer.id")] == "" || s.text("kai.peer.name") == "",
			s.text("network.peer.address") == "":
			return fmt.Errorf("a step does not name its replica: %v", s.Attributes)
		case s.text("kai.stale") != "" || s.EndTimeUnixNano < s.StartTimeUnixNano:
			return errors.New("a step is stale, or ends before it starts")
		case status == "ok":
			answered++
		case status != "none yet":
			return fmt.Errorf("a step is %s", status)
		}
	}
	if answered < 2 {
		return fmt.Errorf("%d replicas answered", answered)
	}
	return nil
}
