package replicas

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// after answers with text after a delay, and then overwrites the reply's buffers as a link does.
func after(delay time.Duration, status message.Status, text string) Handler {
	return func(call *message.Call) {
		call = call.Keep()
		time.AfterFunc(delay, func() {
			buffer := []byte(text)
			call.Reply = message.Reply{Status: status, Record: buffer, Items: buffer}
			call.Reply.Result.Value = buffer
			call.Completion.Done(call)
			clear(buffer)
		})
	}
}

func hangs(*message.Call) {}

var second = message.Request{Timeout: time.Second}

func TestAskCopiesTheReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reply := Ask(t.Context(), after(time.Millisecond, message.OK, "x"), second)
		synctest.Wait()
		if got := string(slices.Concat(reply.Record, reply.Items, reply.Result.Value)); got != "xxx" {
			t.Errorf("the reply holds %q", got)
		}
	})
}

func TestAskGivesUp(t *testing.T) {
	for name, c := range map[string]struct{ timeout, deadline, want time.Duration }{
		"timeout":    {time.Second, time.Hour, time.Second + grace},
		"no timeout": {0, time.Hour, defaultTimeout + grace},
		"context":    {time.Hour, time.Second, time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), c.deadline)
			defer cancel()
			began := time.Now()
			reply := Ask(ctx, Handler(hangs), message.Request{Timeout: c.timeout})
			if took := time.Since(began); reply.Status != message.TimedOut || took != c.want {
				t.Errorf("%s: %s after %v", name, reply.Status, took)
			}
		})
	}
}

func TestAskSendsNothingAfterTheContextEnds(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if reply := Ask(ctx, Handler(func(*message.Call) { t.Error("sent") }), second); reply.Status != message.TimedOut {
		t.Errorf("status %s", reply.Status)
	}
}

func TestLateReplyIsDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls Calls[message.Reply]
		calls.Send(after(1500*time.Millisecond, message.OK, "late"), second, Copy)
		var got []string
		for reply := range calls.Results(t.Context()) {
			if got = append(got, reply.Status.String()+string(reply.Items)); len(got) == 1 {
				calls.Send(after(900*time.Millisecond, message.OK, " spare"), second, Copy)
			}
		}
		if want := []string{"timed_out", "ok spare"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

// link answers only what has been flushed.
type link struct {
	held   []*message.Call
	writes int
}

func (l *link) Send(call *message.Call) { l.held = append(l.held, call.Keep()) }

func (l *link) Flush() {
	l.writes++
	for _, call := range l.held {
		call.Reply.Status = message.OK
		call.Completion.Done(call)
	}
	l.held = nil
}

func TestQueuedRequestsShareAWrite(t *testing.T) {
	var calls Calls[int]
	l := &link{}
	for i := range 3 {
		calls.Queue("b", l, second, func(*message.Reply) int { return i })
	}
	if got := slices.Collect(calls.Results(t.Context())); !slices.Equal(got, []int{0, 1, 2}) || l.writes != 1 {
		t.Errorf("results %v in %d writes", got, l.writes)
	}
	if Tell(l, second); l.writes != 2 {
		t.Error("Tell did not flush")
	}
}

func TestAskEach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		remote := map[ring.NodeID]Handler{"b": after(2, message.OK, ""), "c": after(1, message.Busy, "")}
		peers := Route("a", hangs, func(id ring.NodeID) Handler { return remote[id] })
		ids := []ring.NodeID{"a", "b", "c"}
		var got []string
		for id, reply := range AskEach(t.Context(), peers, ids, second) {
			got = append(got, fmt.Sprint(id, " ", reply.Status))
		}
		if want := []string{"c busy", "b ok", "a timed_out"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
		if ok := Succeeded(AskEach(t.Context(), peers, ids, second)); !ok.Has("b") || Count(ids, ok.Has) != 1 {
			t.Errorf("succeeded: %v", ok)
		}
	})
}

func TestQuorumSizes(t *testing.T) {
	for _, c := range []struct {
		q       ring.Quorum
		members int
		want    [4]int
	}{
		{ring.Quorum{N: 3, R: 2, W: 2}, 3, [4]int{2, 2, 2, 2}},
		{ring.Quorum{N: 3, R: 1, W: 3}, 3, [4]int{1, 3, 3, 1}},
		{ring.Quorum{N: 5, R: 4, W: 3}, 5, [4]int{4, 3, 4, 3}},
		{ring.Quorum{N: 3, R: 1, W: 3}, 2, [4]int{2, 2, 2, 1}},
		{ring.Quorum{N: 3, R: 2, W: 2}, 1, [4]int{1, 1, 1, 1}},
	} {
		for i, k := range []Quorum{Read, Write, ReadWrite, Cover} {
			if got := k.Size(c.q, c.members); got != c.want[i] {
				t.Errorf("%s with %d members: quorum %d is %d, want %d", c.q, c.members, k, got, c.want[i])
			}
		}
	}
}

func TestJointQuorumNeedsBothSides(t *testing.T) {
	q := ring.Quorum{N: 3, R: 2, W: 2}
	stable := ring.Configuration{Members: []ring.NodeID{"a", "b", "c"}}
	joint := ring.Configuration{Members: stable.Members, Next: []ring.NodeID{"b", "c", "d"}}
	if got := Nodes(joint, stable); !slices.Equal(got, []ring.NodeID{"a", "b", "c", "d"}) {
		t.Errorf("the nodes are %v", got)
	}
	for nodes, want := range map[string][2]bool{
		"ab": {true, false}, "cd": {}, "bc": {true, true}, "abd": {true, true},
	} {
		set := Set{}
		for _, id := range nodes {
			set[ring.NodeID(id)] = true
		}
		if got := [2]bool{Write.MetJointly(q, stable, set.Has), Write.MetJointly(q, joint, set.Has)}; got != want {
			t.Errorf("%s: stable and joint are %v, want %v", nodes, got, want)
		}
	}
}

// script is a Source that gives the replies in turn, and records the requests.
func script(asked *[]message.Request, replies ...message.Reply) Source {
	return Source{Node: "b", Ask: func(_ context.Context, _ ring.NodeID, q message.Request) message.Reply {
		*asked = append(*asked, q)
		return replies[len(*asked)-1]
	}}
}

func pageOf(more bool, keys ...string) message.Reply {
	page := message.BeginPage(nil)
	for _, key := range keys {
		enc := record.Append(nil, []byte(key), &record.Record{Kind: record.Value, Version: 1, CAS: 1})
		page, _ = message.AppendRow(page, []byte(key), enc)
	}
	if more {
		page = message.EndPage(page)
	}
	return message.Reply{Status: message.OK, Items: page, Ballot: record.Ballot{Epoch: 7}}
}

func TestPagerContinuesAfterTheLastKey(t *testing.T) {
	var asked []message.Request
	busy := message.Reply{Status: message.Busy}
	pages := script(&asked, pageOf(true, "a", "b"), busy, pageOf(true, "c"), pageOf(false)).Pages(Leaves([]int{9}))
	var got []string
	for pages.More() {
		page, err := pages.Next(t.Context())
		after := asked[len(asked)-1].Key
		got = append(got, fmt.Sprintf("%s:%d:%d:%t", after, len(page.Rows), page.Fence.Epoch, err == nil))
	}
	if want := []string{":2:7:true", "b:0:0:false", "b:1:7:true", "c:0:7:true"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if set := (*message.LeafSet)(asked[3].Items); !set.Has(9) || set.Has(8) {
		t.Errorf("asked for leaves %x", set)
	}
}

func TestPagerRejectsBadPages(t *testing.T) {
	damaged := pageOf(false, "a", "b")
	damaged.Items[len(damaged.Items)-1] ^= 1
	for name, reply := range map[string]message.Reply{
		"no head": {Status: message.OK}, "no progress": pageOf(true), "damaged": damaged,
	} {
		page, err := script(new([]message.Request), reply).Registers().Next(t.Context())
		if err == nil || len(page.Rows) > 0 || errors.Is(err, record.ErrCorrupt) != (name == "damaged") {
			t.Errorf("%s: %d rows, %v", name, len(page.Rows), err)
		}
	}
}

func TestSums(t *testing.T) {
	own, items := make([]uint64, message.Leaves), make([]byte, 8*message.Leaves)
	items[8*5] = 1
	for name, c := range map[string]struct {
		own    []uint64
		reply  message.Reply
		differ []int
		fails  bool
	}{
		"differs":        {own, message.Reply{Status: message.OK, Items: items}, []int{5}, false},
		"same":           {own, message.Reply{Status: message.OK}, nil, false},
		"empty, no root": {nil, message.Reply{Status: message.OK}, nil, true},
		"short":          {own, message.Reply{Status: message.OK, Items: items[8:]}, nil, true},
		"refused":        {own, message.Reply{Status: message.Busy}, nil, true},
		"corrupt":        {own, message.Reply{Status: message.Corrupt}, nil, true},
	} {
		sums, _, err := script(new([]message.Request), c.reply).Sums(t.Context(), c.own)
		if (err != nil) != c.fails || errors.Is(err, record.ErrCorrupt) != (name == "corrupt") {
			t.Errorf("%s: %v", name, err)
		}
		if got := Differing(own, own, sums); !slices.Equal(got, c.differ) {
			t.Errorf("%s: leaves %v differ", name, got)
		}
	}
}
