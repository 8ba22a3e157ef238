package lost

import (
	"errors"
	"testing"

	"kai/backup"
)

// An operator who is told that a snapshot is damaged seals with an older one, and loses writes.
func TestFailingBucketIsNotDamage(t *testing.T) {
	for cause, want := range map[error]bool{
		backup.ErrDamaged: true, backup.ErrDenied: false, errors.New("timeout"): false,
	} {
		err := readError("one", []backup.Fault{{Err: cause}})
		if err == nil || errors.As(err, new(*DamagedError)) != want {
			t.Errorf("%v: got %v", cause, err)
		}
	}
}
