package query

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/wire/message"
)

// link carries requests to a service as frames, or refuses them.
type link struct {
	to      *Service
	refusal message.Status
}

func (l link) Send(call *message.Call) {
	if !call.Bulk {
		panic("a query must take the bulk connection")
	}
	if l.refusal != 0 {
		call.Reply.Status = l.refusal
		call.Completion.Done(call)
		return
	}
	frame := message.AppendRequest(nil, 1, &call.Request)
	received := message.Call{Completion: call.Completion}
	if _, err := message.ParseRequest(frame, &received.Request); err != nil {
		panic(err)
	}
	l.to.Serve(&received)
	clear(frame) // a link reuses its buffer
}

func (link) Flush()        {}
func (link) Healthy() bool { return true }

// pair returns nodes a and b of a cluster that also has an old, a cut-off and a dead node.
func pair() (a, b *Service) {
	view := &ring.View{}
	for _, id := range []ring.NodeID{"a", "b", "cut", "dead", "old"} {
		view.Nodes = append(view.Nodes, ring.NodeInfo{Node: ring.Node{ID: id}, Alive: id != "dead"})
	}
	b = New(Options{Self: "b"})
	links := map[ring.NodeID]link{"b": {to: b}, "cut": {refusal: message.Unreachable},
		"old": {refusal: message.Unsupported}}
	a = New(Options{
		Self: "a", View: func() *ring.View { return view },
		Peers: func(id ring.NodeID) quorum.Replica { return links[id] },
	})
	return a, b
}

func TestAskAllReportsEachLiveNode(t *testing.T) {
	a, b := pair()
	for _, s := range []*Service{a, b} {
		Handle(s, "greet", func(_ context.Context, q string) (string, error) { return q + " " + string(s.o.Self), nil })
	}
	want := []Answer[string]{
		{Node: "a", Value: "hello a"}, {Node: "b", Value: "hello b"},
		{Node: "cut", Err: ErrUnreachable}, {Node: "old", Err: ErrUnsupported},
	}
	got := AskAll[string](t.Context(), a, "greet", "hello")
	if len(got) != len(want) {
		t.Fatalf("got %+v", got)
	}
	for i, w := range want {
		if g := got[i]; g.Node != w.Node || g.Value != w.Value || !errors.Is(g.Err, w.Err) {
			t.Errorf("got %+v, want %+v", g, w)
		}
	}
}

func TestErrorsAndSizeLimits(t *testing.T) {
	a, b := pair()
	Handle(b, "repeat", func(_ context.Context, n int) (string, error) {
		if n < 0 {
			return "", errors.New("negative count")
		}
		return strings.Repeat("x", n), nil
	})
	for _, c := range []struct {
		topic    string
		question any
		want     string
	}{
		{"other", 1, ErrUnsupported.Error()},
		{"repeat", -1, "negative count"},
		{"repeat", "text", "cannot decode the repeat query"},
		{"repeat", MaxAnswer, "the limit is 262144"},
		{"repeat", strings.Repeat("x", MaxQuestion), "the limit is 16384"},
	} {
		if _, err := Ask[string](t.Context(), a, "b", c.topic, c.question); err == nil ||
			!strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
	}
	if got, err := Ask[string](t.Context(), a, "b", "repeat", MaxAnswer-2); err != nil || len(got) != MaxAnswer-2 {
		t.Errorf("the largest answer: %d bytes, %v", len(got), err)
	}
}

func TestHungTopicIsBoundedAndDelaysNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := pair()
		release := make(chan struct{})
		Handle(b, "hung", func(context.Context, any) (any, error) { <-release; return nil, nil })
		Handle(b, "well", func(context.Context, any) (int, error) { return 1, nil })
		for range MaxRunning {
			start := time.Now()
			if _, err := Ask[any](t.Context(), a, "b", "hung", nil); err != ErrTimeout ||
				time.Since(start) != DefaultTimeout {
				t.Fatalf("got %v after %s", err, time.Since(start))
			}
		}
		if _, err := Ask[any](t.Context(), a, "b", "hung", nil); err != ErrBusy {
			t.Errorf("beyond the limit: %v", err)
		}
		if _, err := Ask[int](t.Context(), a, "b", "well", nil); err != nil {
			t.Errorf("another topic: %v", err)
		}
		close(release)
	})
}

func TestRunCancelsHandlersAndWaitsForThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := pair()
		ended := false
		Handle(b, "wait", func(ctx context.Context, _ any) (any, error) {
			<-ctx.Done()
			time.Sleep(time.Millisecond)
			ended = true
			return nil, ctx.Err()
		})
		go func() { _, _ = Ask[any](t.Context(), a, "b", "wait", nil) }()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := b.Run(ctx); err != nil || !ended {
			t.Errorf("Run returned %v; the handler had ended: %t", err, ended)
		}
		if _, err := Ask[any](t.Context(), a, "b", "wait", nil); err != ErrUnreachable {
			t.Errorf("after Run: %v", err)
		}
	})
}
