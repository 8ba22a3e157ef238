package keyspace

import (
	"context"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"kai/node/console"
	"kai/node/internal/lifecycle"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

var modes = [...]console.RestoreMode{console.RestoreMerge, console.RestoreMissing, console.RestoreOverwrite}

func tombstone(v record.Version) record.Record {
	return record.Record{Version: v, Kind: record.Tombstone}
}

func TestRestoreModesAndDryRun(t *testing.T) {
	expired, recent := oldValue, oldValue
	expired.Expiry, recent.Version = 1, 1000
	live, deleted := []record.OpKind{record.Set}, []record.OpKind{record.Set, record.Delete}
	for name, c := range map[string]struct {
		snapshot record.Record
		history  []record.OpKind
		want     [len(modes)]string
	}{
		"value over absent key":      {oldValue, nil, [...]string{"old", "old", "old"}},
		"value over deleted key":     {oldValue, deleted, [...]string{"", "old", "old"}},
		"value over newer value":     {oldValue, live, [...]string{"new", "new", "old"}},
		"value over older value":     {recent, live, [...]string{"old", "new", "old"}},
		"tombstone over newer value": {tombstone(1), live, [...]string{"new", "new", ""}},
		"tombstone over older value": {tombstone(999), live, [...]string{"", "new", ""}},
		"expired over newer value":   {expired, live, [...]string{"new", "new", "new"}},
		"never written":              {record.Record{}, live, [...]string{"new", "new", "new"}},
	} {
		for i, mode := range modes {
			withFake(t, func(t *testing.T, f *fake) {
				f.replyFromB(message.OK) // a stale replica must not mislead the dry run
				for _, kind := range c.history {
					do(f, kind, "k")
				}
				want := console.Restoration{Newer: 1}
				if !c.snapshot.Live(2) {
					want = console.Restoration{Dead: 1}
				} else if c.want[i] == "old" {
					want = console.Restoration{Restored: 1}
				}
				before := f.copyRecords()
				for _, dry := range []bool{true, false} {
					opts := console.RestoreOptions{Mode: mode, DryRun: dry}
					got, err := f.a.restorer().Restore(t.Context(), opts, oneRecord("k", c.snapshot))
					if got != want || err != nil {
						t.Errorf("%s, %+v: got %+v, %v; want %+v", name, opts, got, err, want)
					}
					if dry && !reflect.DeepEqual(before, f.copyRecords()) {
						t.Errorf("%s, %s: the dry run wrote", name, mode)
					}
				}
				if got := f.get("k"); got != c.want[i] {
					t.Errorf("%s, %s: got %q, want %q", name, mode, got, c.want[i])
				}
			})
		}
	}
}

func TestDryRunNeedsAReadQuorum(t *testing.T) {
	withFake(t, func(t *testing.T, f *fake) {
		f.replyFromB(message.Unreachable)
		opts := console.RestoreOptions{Mode: console.RestoreMerge, DryRun: true}
		if got, err := f.a.restorer().Restore(t.Context(), opts, oneRecord("k", oldValue)); err == nil {
			t.Errorf("predicted %+v from one replica", got)
		}
	})
}

func TestRestoreCountsRetriedWrites(t *testing.T) {
	for _, mode := range modes[:2] {
		withFake(t, func(t *testing.T, f *fake) {
			f.set("live")
			f.loseFirstReply()
			for key, want := range map[string]console.Restoration{"absent": {Restored: 1}, "live": {Newer: 1}} {
				got, err := f.a.restorer().Restore(t.Context(), console.RestoreOptions{Mode: mode}, oneRecord(key, oldValue))
				if got != want || err != nil {
					t.Errorf("%s, %s key: got %+v, %v; want %+v", mode, key, got, err, want)
				}
			}
		})
	}
}

func TestRestoreWaitsForWritesInFlight(t *testing.T) {
	for _, mode := range modes[1:] {
		withFake(t, func(t *testing.T, f *fake) {
			f.loseFirstReply()
			ctx, cancel := context.WithTimeout(t.Context(), inFlightLimit-time.Second)
			defer cancel()
			_, err := f.a.restorer().Restore(ctx, console.RestoreOptions{Mode: mode}, oneRecord("k", oldValue))
			if err == nil {
				t.Errorf("%s: succeeded while the first attempt could still be applied", mode)
			}
		})
	}
}

func TestGateStopsARunningRestore(t *testing.T) {
	withFake(t, func(t *testing.T, f *fake) {
		next := oneRecord("k", oldValue)
		_, err := f.a.restorer().Restore(t.Context(), merge, func() ([]byte, []byte, error) {
			f.refused = lifecycle.ErrSealing
			return next()
		})
		if err != lifecycle.ErrSealing || f.get("k") != "" {
			t.Errorf("got %v, and the key holds %q", err, f.get("k"))
		}
	})
}

func TestSpansOfARestoreHaveNoKeys(t *testing.T) {
	recorder := tracetest.NewSpanRecorder()
	defer otel.SetTracerProvider(otel.GetTracerProvider())
	otel.SetTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(recorder)))
	expiring := oldValue
	expiring.Expiry = uint32(time.Now().Add(time.Hour).Unix())
	_, err := new(fake).newNode("a").restorer().Restore(t.Context(), merge, oneRecord("customer-17", expiring))
	if err == nil || !strings.Contains(err.Error(), "customer-17") {
		t.Errorf("the error does not name the key: %v", err)
	}
	spans := recorder.Ended()
	if len(spans) != 1 || spans[0].Status().Code != codes.Error {
		t.Fatalf("want one failed span, got %v", spans)
	}
	text := fmt.Sprint(spans[0].Status(), spans[0].Events(), spans[0].Attributes())
	if strings.Contains(text, "customer") {
		t.Errorf("the span contains the key: %s", text)
	}
}
