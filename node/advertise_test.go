package node

import (
	"context"
	"errors"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"
)

func TestAChangedNameRestartsTheNode(t *testing.T) {
	old, moved := netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("10.0.0.2")
	for name, c := range map[string]struct {
		found                   []netip.Addr // from the third lookup on; nil is a failure
		own, stopping, restarts bool
	}{
		"corrected":       {found: []netip.Addr{moved}, restarts: true},
		"unchanged":       {found: []netip.Addr{old}},
		"mapped":          {found: []netip.Addr{netip.AddrFrom16(old.As16())}},
		"another address": {found: []netip.Addr{moved, old}},
		"failed lookup":   {},
		"stale answer":    {found: []netip.Addr{moved}, own: true},
		"during a drain":  {found: []netip.Addr{moved}, stopping: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			lookups := 0
			a := advertisedName{
				name: "kai-0.test", addr: old,
				lookup: func(_ context.Context, network, _ string) ([]netip.Addr, error) {
					lookups++
					switch {
					case lookups < 3:
						return []netip.Addr{old}, nil
					case c.found == nil || network != "ip4":
						return nil, errors.New("no such host")
					}
					return c.found, nil
				},
				listensOn: func(addr netip.Addr) bool { return c.own && addr == old },
				stopping:  func() bool { return c.stopping },
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			if err := a.watch(ctx); errors.Is(err, errAddressChanged) != c.restarts || lookups < 3 {
				t.Errorf("%s: %v after %d lookups", name, err, lookups)
			}
		})
	}
}

func TestOnlyANameIsWatched(t *testing.T) {
	for advertise, want := range map[string]bool{"10.0.0.1": false, "fd00::1": false, "kai-0.test": true} {
		n := &node{cfg: Config{Advertise: advertise}}
		if got := n.watchAdvertised(t.Context()) != nil; got != want {
			t.Errorf("%s is watched: %t", advertise, got)
		}
	}
}

func TestGossipsOn(t *testing.T) {
	for _, c := range []struct {
		listen, addr string
		want         bool
	}{
		{"127.0.1.22:11213", "127.0.1.22", true},
		{"127.0.1.22:11213", "127.0.1.12", false},
		{":11213", "127.0.0.1", false}, // no other machine reaches it
	} {
		cfg, err := Load(map[string]string{"KAI_GOSSIP_LISTEN": c.listen, "KAI_ADVERTISE": "kai-0.test"})
		if err != nil {
			t.Fatal(err)
		}
		if got := (&node{cfg: cfg}).gossipsOn(netip.MustParseAddr(c.addr)); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}
