package web

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"

	"kai/node/console"
)

// operator is a fake that can do all.
type operator struct {
	fake
	drain     console.Drain
	cannot    error
	query     console.PlanQuery
	lost      console.Recovery
	recovered int
	shrink    bool
}

func (o *operator) Ring() console.Ring {
	return console.Ring{NodeID: o.drain.NodeID, Nodes: []console.RingNode{{ID: "aa", Share: 1}}}
}
func (o *operator) Drain() console.Drain { return o.drain }
func (o *operator) Plan(q console.PlanQuery) (console.Plan, error) {
	if o.query = q; len(q.Without) > 0 && q.Without[0] == "nobody" {
		return console.Plan{}, errors.New("no node is called nobody")
	}
	return console.Plan{NodeID: "aa", Replicas: 7}, nil
}
func (o *operator) SetDrain(on, shrink bool) error {
	if o.cannot == nil {
		o.drain.Asked, o.shrink = on, shrink
	}
	return o.cannot
}
func (o *operator) Lost() console.Recovery { return o.lost }
func (o *operator) Recover() (console.Recovery, error) {
	o.recovered++
	return o.lost, o.cannot
}

func TestOperator(t *testing.T) {
	o := &operator{drain: console.Drain{NodeID: "aa", Partitions: 3}}
	addr, stop := serve(t, o)
	defer func() { _ = stop() }()
	c := console.Client{Addr: addr}
	if r, err := c.Ring(t.Context()); err != nil || len(r.Nodes) != 1 || r.NodeID != "aa" {
		t.Errorf("%+v, %v", r, err)
	}
	want := console.PlanQuery{Without: []string{"a b", "&c"}, With: 3, Zones: []string{"z1", "z2"}, Weight: 2.5}
	if p, err := c.Plan(t.Context(), want); err != nil || p.Replicas != 7 || !reflect.DeepEqual(o.query, want) {
		t.Errorf("%+v, %v; asked %+v", p, err, o.query)
	}
	if _, err := c.Plan(t.Context(), console.PlanQuery{Without: []string{"nobody"}}); !errors.Is(err, console.ErrRefused) || !strings.Contains(err.Error(), "nobody") {
		t.Error(err)
	}
	if _, err := c.Plan(t.Context(), console.PlanQuery{With: console.MaxWith + 1}); !errors.Is(err, console.ErrRefused) {
		t.Error(err)
	}
	if d, err := c.SetDrain(t.Context(), "aa", true, true); err != nil || !d.Asked || !o.drain.Asked || !o.shrink {
		t.Errorf("%+v, %v", d, err)
	}
	if d, err := c.Drain(t.Context()); err != nil || !d.Asked || d.Partitions != 3 {
		t.Errorf("%+v, %v", d, err)
	}
	if _, err := c.SetDrain(t.Context(), "bb", false, false); !errors.Is(err, console.ErrRefused) || !o.drain.Asked {
		t.Error("another node's drain was taken back", err)
	}
	if d, err := c.SetDrain(t.Context(), "", false, false); err != nil || d.Asked {
		t.Errorf("%+v, %v", d, err)
	}
	o.cannot = errors.New("2 other nodes for 3 replicas")
	if _, err := c.SetDrain(t.Context(), "", true, false); !errors.Is(err, console.ErrRefused) || !strings.Contains(err.Error(), "2 other nodes") {
		t.Error(err)
	}
}

// Whoever has lost everything in a cluster of 65536 partitions is told of each.
func TestAllIsLost(t *testing.T) {
	one := console.LostPartition{Partition: 1 << 15, Epoch: 1 << 20, Members: []string{"0123456789abcdef", "123456789abcdef0", "23456789abcdef01"}, Survivors: []string{"0123456789abcdef"},
		New: []string{"0123456789abcdef"}, Loss: "what was acknowledged and is at none of the survivors: writes, and deletions"}
	one.Next, one.Gone = one.Members, one.Members[1:]
	lost := console.Recovery{Cluster: "kai", Partitions: slices.Repeat([]console.LostPartition{one}, 1<<16)}
	// This server has no write timeout, which the race detector can exceed on a busy machine.
	server := httptest.NewServer(Handler(&operator{lost: lost}))
	defer server.Close()
	addr := server.Listener.Addr().String()
	if r, err := (console.Client{Addr: addr}).Lost(t.Context()); err != nil || len(r.Partitions) != 1<<16 {
		t.Errorf("%d partitions, %v", len(r.Partitions), err)
	}
}

func TestRecoverWantsTheClustersName(t *testing.T) {
	o := &operator{lost: console.Recovery{NodeID: "aa", Cluster: "kai", Partitions: []console.LostPartition{{Partition: 5}}}}
	addr, stop := serve(t, o)
	defer func() { _ = stop() }()
	c := console.Client{Addr: addr}
	if r, err := c.Lost(t.Context()); err != nil || len(r.Partitions) != 1 || o.recovered != 0 {
		t.Errorf("%+v, %v", r, err)
	}
	for _, name := range []string{"", "Kai", "kai2", "yes"} {
		if _, err := c.Recover(t.Context(), name); !errors.Is(err, console.ErrRefused) || o.recovered != 0 {
			t.Errorf("%q confirms: %v", name, err)
		}
	}
	if r, err := c.Recover(t.Context(), "kai"); err != nil || len(r.Partitions) != 1 || o.recovered != 1 {
		t.Errorf("%+v, %v", r, err)
	}
	o.cannot = errors.New("this node knows too little")
	if _, err := c.Recover(t.Context(), "kai"); !errors.Is(err, console.ErrRefused) {
		t.Error(err)
	}
}

// No page may change anything: neither one of another site, which cannot set the header, nor one whose name was
// made to point here, whose browser says Origin.
func TestPagesCannotAct(t *testing.T) {
	o := &operator{lost: console.Recovery{Cluster: "kai"}}
	h := Handler(o)
	for _, path := range []string{"/api/drain", "/api/recover?confirm=kai"} {
		for name, c := range map[string]struct {
			method string
			header map[string]string
			code   int
		}{
			"a form":             {"POST", nil, 403},
			"a page of its own":  {"POST", map[string]string{console.ActionHeader: "1", "Origin": "http://kai.example"}, 403},
			"a newer browser":    {"POST", map[string]string{console.ActionHeader: "1", "Sec-Fetch-Site": "cross-site"}, 403},
			"a link":             {"GET", map[string]string{console.ActionHeader: "1"}, 200},
			"another method":     {"PUT", map[string]string{console.ActionHeader: "1"}, 405},
			"asking for consent": {"OPTIONS", map[string]string{"Origin": "http://kai.example", "Access-Control-Request-Headers": console.ActionHeader}, 405},
		} {
			r := request(c.method, path, "", nil)
			r.Header.Del(console.ActionHeader)
			for k, v := range c.header {
				r.Header.Set(k, v)
			}
			w := httptest.NewRecorder()
			h.ServeHTTP(w, r)
			if w.Code != c.code || w.Header().Get("Access-Control-Allow-Origin") != "" {
				t.Errorf("%s of %s: %d %v", name, path, w.Code, w.Header())
			}
			if o.drain.Asked || o.recovered != 0 {
				t.Fatalf("%s of %s acted", name, path)
			}
		}
	}
	r := request(http.MethodPost, "/api/drain", "", nil)
	if h.ServeHTTP(httptest.NewRecorder(), r); !o.drain.Asked {
		t.Error("the command cannot act either")
	}
}
