package node

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
)

// Telemetry exports once more after Run has returned, when the store is closed.
func TestMetricsAreFinalAfterRun(t *testing.T) {
	addrs := bindAddrs(t, 4)
	cfg, err := Load(map[string]string{"KAI_DATA_DIR": t.TempDir(), "KAI_PARTITIONS": "64",
		"KAI_LISTEN": addrs[0], "KAI_GOSSIP_LISTEN": addrs[1],
		"KAI_PEER_LISTEN": addrs[2], "KAI_ADMIN_LISTEN": addrs[3]})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var self Self
	err = Run(ctx, cfg, Options{Logger: slog.New(slog.DiscardHandler), Listeners: takeListeners(cfg), Ready: stop,
		Identified: func(s Self) error { self = s; return nil }})
	if err != nil {
		t.Fatal(err)
	}
	first, err := self.Metrics.Gather()
	if err != nil || len(first) == 0 {
		t.Fatalf("%d metrics, %v", len(first), err)
	}
	if second, _ := self.Metrics.Gather(); fmt.Sprint(first) != fmt.Sprint(second) {
		t.Error("metrics are still read from the stopped node")
	}
}
