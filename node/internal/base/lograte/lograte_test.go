package lograte

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

func TestEachKeyPassesOnceAnInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l Limiter
		for i, step := range []struct {
			after time.Duration
			key   string
			want  bool
		}{
			{0, "a", true}, {0, "a", false}, {59 * time.Second, "a", false}, {0, "b", true},
			{time.Second, "a", true}, {0, "a", false}, {0, "b", false},
		} {
			time.Sleep(step.after)
			if got := l.Allow(step.key, time.Minute); got != step.want {
				t.Errorf("step %d: Allow(%q) is %t", i, step.key, got)
			}
		}
	})
}

func TestKeysAreBounded(t *testing.T) {
	var l Limiter
	for i := range 3 * maxKeys {
		if !l.Allow(strconv.Itoa(i), time.Hour) || len(l.last) > maxKeys {
			t.Fatalf("key %d was refused, or %d keys are too many", i, len(l.last))
		}
	}
}
