package keyspace

import (
	"log/slog"
	"testing"

	"kai/node/internal/lifecycle"
	"kai/node/internal/lifecycle/seal"
	"kai/node/record"
)

// sealParts is a disk and a replica that do whatever a seal asks.
type sealParts struct{}

func (sealParts) Meta(string) ([]byte, error) { return nil, nil }
func (sealParts) Seal() error                 { return nil }
func (sealParts) Unseal()                     {}
func (sealParts) SetVoting(bool)              {}
func (sealParts) RefuseReads(bool)            {}

func (sealParts) PutMeta(_ string, _ []byte, done interface{ Committed(error) }) { done.Committed(nil) }

func TestHibernatingNodeDoesNotSayThatItIsStopping(t *testing.T) {
	withFake(t, func(t *testing.T, f *fake) {
		life := lifecycle.New(lifecycle.Options{Logger: slog.New(slog.DiscardHandler)})
		s := seal.New(seal.Options{Meta: sealParts{}, Lifecycle: life})
		if err := s.Attach(seal.Cluster{Replica: sealParts{}}); err != nil {
			t.Fatal(err)
		}
		k := New(Options{Gate: life})
		k.Attach(*f.a.cluster.Load())
		if err := s.Suspend(t.Context(), 1, 0); err != nil {
			t.Fatal(err)
		}
		if got := do(k.Session(), record.Set, "k"); got.Detail != "this cluster is hibernating" {
			t.Errorf("a write during a hibernation: %v, %q", got.Status, got.Detail)
		}
		if err := s.Resume(t.Context(), 1); err != nil {
			t.Fatal(err)
		}
		if got := do(k.Session(), record.Set, "k"); got.Status != record.Stored {
			t.Errorf("a write after the hibernation: %v, %q", got.Status, got.Detail)
		}
	})
}
