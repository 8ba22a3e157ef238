package continuous

import (
	"crypto/rand"
	"testing"
	"testing/synctest"
	"time"

	"gocloud.dev/blob/memblob"

	"kai/backup"
)

func TestLogWithPriorityKeepsToTheUploadLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rate = 1 << 10
		b := &backup.Bucket{Bucket: memblob.OpenBucket(nil), Up: backup.NewPace(rate)}
		upload := func(b *backup.Bucket) (waited, cost time.Duration) {
			var object backup.LogBuilder
			began := time.Now()
			object.Add(0, began, []byte("k"), []byte(rand.Text()))
			o, err := object.Put(t.Context(), b, "cluster", "node", began, backup.LogHeader{Partitions: 1})
			if err != nil {
				t.Fatal(err)
			}
			return time.Since(began), (time.Duration(o.Size) * time.Second / rate).Round(time.Millisecond)
		}
		near := func(a, b time.Duration) bool { return (a - b).Abs() <= 2*time.Millisecond }
		_, ordinary := upload(b)
		waited, first := upload(b.WithPriority())
		if waited != 0 {
			t.Errorf("an upload with priority has waited %v for one without", waited)
		}
		if behind := b.Up.Behind(); !near(behind, ordinary+first) {
			t.Errorf("the next ordinary upload would wait %v, want %v", behind, ordinary+first)
		}
		if waited, _ = upload(b.WithPriority()); !near(waited, first) {
			t.Errorf("the second upload with priority has waited %v, want %v", waited, first)
		}
	})
}
