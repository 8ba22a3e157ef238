package config

import (
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/membership"
	"kai/node/internal/host/datadir"
)

// restricted returns what becomes of the peer and gossip ports of a container with further settings.
func restricted(t *testing.T, dir, settings string) (Config, string) {
	t.Helper()
	environ := map[string]string{
		"KAI_PEER_LISTEN": ":2", "KAI_GOSSIP_LISTEN": ":3", "KAI_ADMIN_LISTEN": ":4", "KAI_DATA_DIR": dir,
	}
	for setting := range strings.FieldsSeq(settings) {
		name, value, _ := strings.Cut(setting, "=")
		environ[name] = value
	}
	given, err := Load(environ)
	if err != nil {
		t.Fatalf("%s: %v", settings, err)
	}
	c, err := RestrictPeerPorts(given)
	switch {
	case errors.As(err, new(*Error)) && strings.Contains(err.Error(), "KAI_CLUSTER_TLS_MODE=accept"):
		return c, "refused"
	case err == nil && c.PeerListen == given.PeerListen && c.GossipListen == given.GossipListen:
		return c, "unchanged"
	case err == nil && c.PeerListen.String() == "127.0.0.1:2" && c.GossipListen.String() == "127.0.0.1:3":
		return c, "closed"
	}
	t.Fatalf("%s: %s and %s, %v", settings, c.PeerListen, c.GossipListen, err)
	return c, ""
}

func TestPeerPortsNeedACredentialBeyondLoopback(t *testing.T) {
	const seeks, secret = "KAI_DISCOVERY=10.0.0.1 ", "KAI_CLUSTER_SECRET=q83vEjRWeJCrze8SNFZ4kRI0VniQq83vAQIEBwsQFh0= "
	for settings, want := range map[string]string{
		"":                                  "closed",
		"KAI_PEER_LISTEN=[::]:2":            "closed",
		seeks:                               "refused",
		seeks + "KAI_GOSSIP_KEY=" + testKey: "refused",
		"KAI_ADVERTISE=kai.internal":        "refused",
		"KAI_PEER_LISTEN=10.0.0.2:2":        "refused",

		secret:                             "unchanged",
		"KAI_CLUSTER_TLS_MODE=off":         "unchanged",
		seeks + secret:                     "unchanged",
		seeks + "KAI_CLUSTER_TLS_MODE=off": "unchanged",

		seeks + secret + "KAI_CLUSTER_TLS_MODE=accept":                      "unchanged",
		seeks + "KAI_PEER_LISTEN=127.0.0.2:2 KAI_GOSSIP_LISTEN=127.0.0.2:3": "unchanged",
	} {
		if _, got := restricted(t, t.TempDir(), settings); got != want {
			t.Errorf("%s: %s, want %s", settings, got, want)
		}
	}
}

func TestASeedDoesNotCutItselfOff(t *testing.T) {
	const onePeer = `{"starts":[{"node_id":"b","boot":1}],"crc32":1517089918}`
	founded := func(nodes int) func(string) error {
		return func(dir string) error {
			founding := &ring.Founding{Nodes: make([]ring.Node, nodes)}
			return datadir.FoundingStore(dir).Save(membership.FoundingState{Founded: founding})
		}
	}
	file := func(name, content string) func(string) error {
		return func(dir string) error { return os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600) }
	}
	for name, c := range map[string]struct {
		change func(dir string) error
		want   string
	}{
		"always alone":        {founded(1), "closed"},
		"founded with others": {founded(3), "refused"},
		"joined by another":   {file("starts.json", onePeer), "refused"},
		"damaged list":        {file("starts.json", "{"), "refused"},
		"release 0.5.0":       {file("node.json", `{"node_id":"a"}`), "refused"},
	} {
		dir := t.TempDir()
		if _, err := datadir.OpenIdentity(dir); err != nil || c.change(dir) != nil {
			t.Fatal(name, err)
		}
		if _, got := restricted(t, dir, ""); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

// Clients with auto discovery need the container's address, and kai backup seal one at which it is admitted.
func TestAddressesOfALoneContainer(t *testing.T) {
	for settings, want := range map[string]string{"": "127.0.0.1:4", "KAI_ADMIN_TOKEN=" + testToken: "10.0.0.2:4"} {
		c, _ := restricted(t, t.TempDir(), settings)
		own := []netip.Addr{netip.MustParseAddr("10.0.0.2")}
		c, err := c.ResolveAdvertise(func() ([]netip.Addr, error) { return own, nil })
		if err != nil || c.Advertise != "10.0.0.2" || c.AdminAddr() != want {
			t.Errorf("%s: advertises %s and %s, %v", settings, c.Advertise, c.AdminAddr(), err)
		}
	}
}
