package main

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"testing"

	"kai/node/console"
)

func TestAbsoluteService(t *testing.T) {
	const pod = "nameserver 10.96.0.10\nsearch shop.svc.cluster.local svc.cluster.local cluster.local\n"
	if got, err := absoluteService("kai-nodes", pod); err != nil || got != "kai-nodes.shop.svc.cluster.local." {
		t.Errorf("got %q, %v", got, err)
	}
	for name, conf := range map[string]string{"kai-nodes": "search example.com\n", "kai-nodes.other": pod} {
		if got, err := absoluteService(name, conf); err == nil {
			t.Errorf("%s with %q gives %s, whose absence would pass for a Service without pods", name, conf, got)
		}
	}
}

func TestAnUnknownServiceIsNotDrained(t *testing.T) {
	a, absent := app{stdout: io.Discard}, &net.DNSError{IsNotFound: true}
	if err := a.withoutPods("kai", absent, false); err == nil || !strings.Contains(err.Error(), "headless Service") {
		t.Errorf("a wrong name gives %v", err)
	}
	if err := a.withoutPods("kai-nodes", absent, true); err != nil {
		t.Errorf("with --allow-empty: %v", err)
	}
	if a.withoutPods("kai-nodes", &net.DNSError{IsTimeout: true}, true) == nil {
		t.Error("--allow-empty hides a failure of DNS")
	}
}

func TestSurplusPods(t *testing.T) {
	var pods []*net.SRV
	for _, name := range []string{"kai-7-10", "kai-7-0", "kai-7-3", "kai-7-2"} {
		pods = append(pods, &net.SRV{Target: name + ".kai-7-nodes.shop-1.svc.", Port: 11214})
	}
	got, err := surplusPods(pods, 3)
	want := []string{"kai-7-10.kai-7-nodes.shop-1.svc:11214", "kai-7-3.kai-7-nodes.shop-1.svc:11214"}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
	if _, err := surplusPods([]*net.SRV{{Target: "kai.shop.svc."}}, 3); err == nil {
		t.Error("a Service that is not headless is accepted")
	}
}

func TestScaleInSucceedsOnlyWhenEveryPodIsDrained(t *testing.T) {
	finish := func(c *cluster) { c.drain.Partitions = 0 }
	for _, tt := range []struct {
		name, want string
		cannot     error
		step       func(c *cluster, interrupt func())
	}{
		{name: "drained", step: func(c *cluster, _ func()) { finish(c) }},
		{name: "refused", want: "too few nodes", cannot: errors.New("too few nodes")},
		{name: "interrupted", want: "canceled", step: func(_ *cluster, interrupt func()) { interrupt() }},
		{name: "restarted after its drain", want: "stopped draining", step: func(c *cluster, _ func()) {
			if c.drain.Partitions == 0 {
				c.turn++
			}
			finish(c)
			c.drain.Asked = c.turn == 0
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			c := &cluster{drain: console.Drain{NodeID: "0123456789abcdef", Partitions: 9}, cannot: tt.cannot}
			c.step = func(c *cluster) { tt.step(c, interrupt) }
			a := app{stdout: io.Discard, stderr: io.Discard}
			err := a.drainPods(ctx, []string{c.serve(t)})
			if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, want %q", err, tt.want)
			}
		})
	}
}
