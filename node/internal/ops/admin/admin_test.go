package admin

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/placement"
)

func TestQuorumInOneZoneIsLogged(t *testing.T) {
	founding := ring.Founding{
		Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 64, VNodes: 8,
		Nodes: []ring.Node{{ID: "1"}, {ID: "2"}, {ID: "3"}},
	}
	table, err := placement.New(founding, placement.Configurations(founding), nil)
	if err != nil {
		t.Fatal(err)
	}
	for zones, want := range map[string]int{"a,b,c": 0, ",,": 0, "a,,": 0, "a,a,b": 2, "a,a,a": 2} {
		var view ring.View
		for i, zone := range strings.Split(zones, ",") {
			view.Nodes = append(view.Nodes, ring.NodeInfo{Node: ring.Node{ID: founding.Nodes[i].ID, Zone: zone}})
		}
		var log strings.Builder
		synctest.Test(t, func(t *testing.T) {
			a := New(Options{View: func() *ring.View { return &view }, Logger: slog.New(slog.NewTextHandler(&log, nil))})
			a.Attach(Cluster{Founding: founding, Table: table})
			ctx, cancel := context.WithTimeout(t.Context(), 150*time.Second)
			defer cancel()
			if err := a.WatchZones(ctx); err != nil {
				t.Fatal(err)
			}
		})
		for _, text := range []string{"quorum depends on a single zone", "partitions=64"} {
			if got := strings.Count(log.String(), text); got != want {
				t.Errorf("zones %s: %q logged %d times, want %d:\n%s", zones, text, got, want, &log)
			}
		}
	}
}

func TestDependsOnOneZone(t *testing.T) {
	zones := map[ring.NodeID]string{"a1": "a", "a2": "a", "a3": "a", "b1": "b", "b2": "b", "c1": "c"}
	for _, c := range []struct {
		members []ring.NodeID
		quorum  ring.Quorum
		want    bool
	}{
		{[]ring.NodeID{"a1", "a2", "b1", "b2", "c1"}, ring.Quorum{N: 5, R: 3, W: 3}, false},
		{[]ring.NodeID{"a1", "a2", "a3", "b1", "c1"}, ring.Quorum{N: 5, R: 3, W: 3}, true},
		{[]ring.NodeID{"a1", "b1", "c1"}, ring.Quorum{N: 3, R: 1, W: 3}, false},
		{[]ring.NodeID{"a1"}, ring.Quorum{N: 3, R: 2, W: 2}, false},
	} {
		if got := dependsOnOneZone(c.members, zones, c.quorum); got != c.want {
			t.Errorf("%v with %s: %t", c.members, c.quorum, got)
		}
	}
}
