package backupctl

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/backup"
	"kai/node/console"
	"kai/node/internal/test/fleet/simbucket"
)

// simulatedFixture has no node. fail makes all reads of the objects whose names end in a suffix fail.
func simulatedFixture(t *testing.T) (f *fixture, fail func(suffix string)) {
	failing := "nothing"
	carry := func(context.Context, string) error { return nil }
	b := &backup.Bucket{Bucket: new(simbucket.Bucket).OpenFaulty(carry, func(r simbucket.Request) simbucket.Fault {
		if strings.HasSuffix(r.Key, failing) {
			return simbucket.Dropped
		}
		return simbucket.None
	})}
	f = &fixture{t: t, bucket: b, ctl: Controller{Bucket: b}, cluster: console.Cluster{ID: "c"}}
	f.register("kai", 1, "c", "")
	return f, func(suffix string) { failing = suffix }
}

// After a loss, the newest snapshot may be that of an empty replacement.
func TestUnreadSnapshotStillShowsAnotherCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, fail := simulatedFixture(t)
		f.take("lost")
		time.Sleep(time.Minute)
		f.cluster.ID = "replacement"
		f.take("empty")
		fail("lost/MANIFEST")
		if m, err := f.ctl.Find(t.Context(), ""); !errors.As(err, new(*UsageError)) {
			t.Errorf("found %v, %v", m, err)
		}
	})
}

func TestUnreadSnapshotMakesNoGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC))) // after the records' epoch
		f, fail := simulatedFixture(t)
		f.logged("one")
		time.Sleep(time.Hour)
		f.logged("two") // the log starts anew
		fail("two/MANIFEST")
		if v, err := f.ctl.Verify(t.Context(), "one", false); err != nil || v.Log == nil || v.Log.Gap != "" {
			t.Errorf("%+v, %v", v.Log, err)
		}
	})
}

// The recovery itself may succeed, and would leave its partitions without their data.
func TestRecoveryIsNotPlannedWithoutTheNodesAnswers(t *testing.T) {
	for _, statusFails := range []bool{false, true} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if statusFails || r.URL.Path != "/api/status" {
				panic(http.ErrAbortHandler)
			}
			_ = json.NewEncoder(w).Encode(console.Status{Backup: &console.Backup{ContinuousSeconds: 1}})
		}))
		c := Controller{Admin: server.Listener.Addr().String(), Timeout: time.Minute}
		c.Client = ClientsLike(console.Client{})
		if _, err := c.PlanRecovery(t.Context(), nil); !errors.As(err, new(*StatusError)) {
			t.Errorf("the status fails: %t; error: %v", statusFails, err)
		}
		server.Close()
	}
}
