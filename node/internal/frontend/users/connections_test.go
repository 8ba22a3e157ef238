package users

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestWaitingLoginsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var a Account
		var admitted, refused atomic.Int64
		for range 2 + minWaiting + 5 {
			go func() {
				if a.Connect(t.Context(), 2, time.Second) {
					admitted.Add(1)
				} else {
					refused.Add(1)
				}
			}()
		}
		want := func(wantAdmitted, wantRefused, wantOpen int64) {
			t.Helper()
			synctest.Wait()
			if admitted.Load() != wantAdmitted || refused.Load() != wantRefused || a.connections.count() != wantOpen {
				t.Errorf("%d admitted, %d refused, %d open", admitted.Load(), refused.Load(), a.connections.count())
			}
		}
		want(2, 5, 2)
		a.Disconnect()
		want(3, 5, 2)
		time.Sleep(time.Second)
		want(3, 4+minWaiting, 2)
		a.Disconnect() // a login that has given up takes no place
		want(3, 4+minWaiting, 1)
	})
}

func TestCloseAboveALoweredLimitAdmitsNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var a Account
		for range 3 {
			a.Connect(t.Context(), 3, 0)
		}
		time.AfterFunc(time.Millisecond, a.Disconnect)
		if a.Connect(t.Context(), 2, time.Second) || a.connections.count() != 2 {
			t.Errorf("%d connections are open with a limit of 2", a.connections.count())
		}
	})
}
