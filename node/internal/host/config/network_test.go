package config

import (
	"net/netip"
	"strings"
	"testing"
)

func TestLocalBridgesAreAdvertisedLast(t *testing.T) {
	parse := func(list string) (all []netip.Addr) {
		for s := range strings.FieldsSeq(list) {
			all = append(all, netip.MustParseAddr(s))
		}
		return all
	}
	for _, c := range []struct{ name, interfaces, routed, want string }{
		{"a subnet outside the private ranges", "198.51.100.4 172.17.0.1", "198.51.100.4", "198.51.100.4"},
		{"a private interface after the bridge", "198.51.100.4 172.17.0.1 10.0.0.4", "198.51.100.4", "10.0.0.4"},
		{"two private networks", "10.0.0.4 192.168.0.4 172.17.0.1", "192.168.0.4", "10.0.0.4"},
		{"no default route", "172.17.0.1", "", "172.17.0.1"},
		{"no private address", "198.51.100.4", "198.51.100.4", ""},
	} {
		conf, err := Load(map[string]string{"KAI_PEER_LISTEN": ":2", "KAI_GOSSIP_LISTEN": ":3"})
		if err != nil {
			t.Fatal(err)
		}
		conf, err = conf.resolveAdvertise(func() ([]netip.Addr, error) { return parse(c.interfaces), nil },
			func() network { return network{bridged: parse("172.17.0.1"), routed: parse(c.routed)} })
		if conf.Advertise != c.want || (err != nil) != (c.want == "") {
			t.Errorf("%s: got %q, %v; want %q", c.name, conf.Advertise, err, c.want)
		}
	}
}

func TestLocalBridgeNames(t *testing.T) {
	for name, want := range map[string]bool{
		"docker0": true, "br-a474915b2ee3": true, "virbr0": true, "br0": false, "br-lan": false, "eth0": false,
	} {
		if localBridge.MatchString(name) != want {
			t.Errorf("%s: want %v", name, want)
		}
	}
}

func TestDefaultInterface(t *testing.T) {
	const table = `Iface	Destination	Gateway 	Flags	RefCnt	Use	Metric	Mask		MTU	Window	IRTT
tun0	00000000	0100080A	0003	0	0	0	00000080	0	0	0
wlan0	00000000	0100A8C0	0003	0	0	600	00000000	0	0	0
ens5	00000000	016433C6	0003	0	0	100	00000000	0	0	0
docker0	000011AC	00000000	0001	0	0	0	0000FFFF	0	0	0
`
	if got := defaultInterface(table); got != "ens5" {
		t.Errorf("got %q, want ens5", got)
	}
	if got := defaultInterface(""); got != "" {
		t.Errorf("got %q without a table", got)
	}
}
