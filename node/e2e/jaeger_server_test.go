//go:build linux

package e2e

import (
	"bytes"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// jaeger is a real Jaeger with memory storage, on a loopback address of its own.
type jaeger struct{ ip string }

func (j jaeger) otlpGRPC() string { return "http://" + j.ip + ":4317" }
func (j jaeger) otlpHTTP() string { return "http://" + j.ip + ":4318" }

func startJaeger(t *testing.T) jaeger {
	t.Helper()
	rig.Wanted(t)
	const bin = "../../bin/jaeger"
	if _, err := os.Stat(bin); err != nil {
		t.Skip("SKIPPED: bin/jaeger is missing; make jaeger builds it")
	}
	j := jaeger{rig.ClaimNet(t) + ".1"}
	cmd := exec.Command(bin, "--log-level=warn")
	for listener, port := range map[string]int{
		"collector.otlp.grpc": 4317, "collector.otlp.http": 4318, "collector.grpc-server": 14250,
		"collector.http-server": 14268, "admin.http": 14269, "query.grpc-server": 16685, "query.http-server": 16686,
	} {
		cmd.Args = append(cmd.Args, fmt.Sprintf("--%s.host-port=%s:%d", listener, j.ip, port))
	}
	// By default Jaeger exports traces of its own queries to localhost.
	cmd.Env = []string{"OTEL_TRACES_SAMPLER=always_off", "OTEL_EXPORTER_OTLP_ENDPOINT=" + j.otlpGRPC()}
	runServer(t, cmd, "http://"+j.ip+":14269/")
	return j
}

// runServer runs cmd until the test ends, and waits until the URL answers with 200.
func runServer(t *testing.T, cmd *exec.Cmd, ready string) {
	t.Helper()
	var log bytes.Buffer
	cmd.Stdout, cmd.Stderr = &log, &log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("---- log of %s\n%s", filepath.Base(cmd.Path), &log)
		}
	})
	rig.Eventually(t, rig.Slow, ready+" answers", func() error { return rig.AskJSON(ready, nil) })
}

type jaegerTags []struct {
	Key   string
	Value any
}

func (tags jaegerTags) get(key string) string {
	for _, tag := range tags {
		if tag.Key == key {
			return fmt.Sprint(tag.Value)
		}
	}
	return ""
}

type jaegerSpan struct {
	SpanID, OperationName, ProcessID string
	References                       []struct{ RefType, SpanID string }
}

func (s jaegerSpan) parent() string {
	for _, r := range s.References {
		if r.RefType == "CHILD_OF" {
			return r.SpanID
		}
	}
	return ""
}

type jaegerTrace struct {
	TraceID   string
	Spans     []jaegerSpan
	Processes map[string]struct {
		ServiceName string
		Tags        jaegerTags
	}
}

// spansNodes reports why the trace is not a single tree, below the named root, with spans of that many nodes.
func (tr jaegerTrace) spansNodes(root string, want int) error {
	present, nodes := map[string]bool{}, map[string]bool{}
	for _, s := range tr.Spans {
		present[s.SpanID] = true
		if p := tr.Processes[s.ProcessID]; p.ServiceName == "kai" {
			nodes[p.Tags.get("service.instance.id")] = true
		}
	}
	var tops []string
	for _, s := range tr.Spans {
		if s.parent() != "" && !present[s.parent()] {
			return fmt.Errorf("trace %s lacks the parent of %s", tr.TraceID, s.OperationName)
		} else if s.parent() == "" {
			tops = append(tops, s.OperationName)
		}
	}
	if len(tops) != 1 || tops[0] != root || len(nodes) != want {
		return fmt.Errorf("trace %s has the roots %q and spans of %d nodes", tr.TraceID, tops, len(nodes))
	}
	return nil
}

func (j jaeger) traces(suffix string) ([]jaegerTrace, error) {
	var answer struct{ Data []jaegerTrace }
	err := rig.AskJSON("http://"+j.ip+":16686/api/traces"+suffix, &answer)
	return answer.Data, err
}

func (j jaeger) trace(id string) (jaegerTrace, error) {
	found, err := j.traces("/" + url.PathEscape(id))
	if err != nil || len(found) != 1 {
		return jaegerTrace{}, fmt.Errorf("%d traces have the ID %q (%v)", len(found), id, err)
	}
	return found[0], nil
}

// search finds traces of the last hour.
func (j jaeger) search(parameters url.Values) ([]jaegerTrace, error) {
	parameters.Set("start", fmt.Sprint(time.Now().Add(-time.Hour).UnixMicro()))
	parameters.Set("end", fmt.Sprint(time.Now().UnixMicro()))
	return j.traces("?" + parameters.Encode())
}
