package beat

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestTasksWakeTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, woke := time.Now(), make(chan time.Duration)
		tasks := map[time.Duration]time.Duration{ // the period by the start
			0: time.Second, 760 * time.Millisecond: 250 * time.Millisecond, 999 * time.Millisecond: time.Second / 2,
		}
		for start, period := range tasks {
			go func() {
				time.Sleep(start)
				Wait(t.Context(), period)
				woke <- time.Since(began)
			}()
		}
		for range tasks {
			if at := <-woke; at != time.Second {
				t.Errorf("a task woke after %v", at)
			}
		}
	})
}

func TestWaitEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if Wait(ctx, time.Hour) {
			t.Error("Wait reported a beat")
		}
	})
}
