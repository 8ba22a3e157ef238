package memcache

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestCommandsWaitForTheRate(t *testing.T) {
	const n = 300
	repeated := func(f frame) string {
		return requests(plain("\x00cart\x00pw")) + strings.Repeat(requests(f), n)
	}
	for name, in := range map[string]string{
		"sets":       login("cart pw") + strings.Repeat(setLine("cart:1", "v"), n),
		"gets":       login("cart pw") + strings.Repeat("get cart:1\r\nmg cart:1 v\r\n", n/2),
		"binary":     repeated(frame{key: "cart:1"}),
		"noreply":    login("cart pw") + strings.Repeat("set cart:1 0 0 1 noreply\r\nv\r\n", n),
		"meta":       login("cart pw") + strings.Repeat("ms cart:1 1 q\r\nv\r\nmg cart:2 q\r\n", n/2),
		"retrieval":  login("cart pw") + "get" + strings.Repeat(" cart:1", n) + "\r\n",
		"binary set": repeated(frame{opcode: 0x11, key: "cart:1", extras: string(make([]byte, 8))}),
		"binary get": repeated(frame{opcode: 0x0d, key: "cart:1"}),
	} {
		synctest.Test(t, func(t *testing.T) {
			free, _, _ := limited(t)
			s, _, file := limited(t, "requests 100")
			want, began := playGuarded(free, in, 1<<20), time.Now()
			got := playGuarded(s, in, 1<<20)
			took := time.Since(began).Round(100 * time.Millisecond)
			if _, u := file.cart(); got != want || took != 2*time.Second || u.Requests != n || u.Refusals != nil {
				t.Errorf("%s: got %q after %v, with %+v", name, got, took, u)
			}
		})
	}
}

func TestShutdownEndsTheWaitForTheRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _, _ := limited(t, "requests 1")
		ctx, stop := context.WithCancel(t.Context())
		p, began := pipeTo(ctx, t, s), time.Now()
		p.ask(login("cart pw"))
		time.AfterFunc(time.Millisecond, stop)
		p.ask(strings.Repeat("ms cart:1 1 MA N0 q\r\nv\r\n", 50) + "mn\r\n")
		got := asUser(t, s, "app s3cret: #x", "mg cart:1 s\r\n")
		if got != "HD s50\r\n" || time.Since(began) >= time.Second {
			t.Errorf("%q after %v", got, time.Since(began))
		}
	})
}

func TestWaitingUserPassesOnItsLargeBuffer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file, o := newUserFile(t, withLimits("requests 1")), permissive(newModel())
		o.Security.Users, o.BufferBytes = file.Load, 1
		s := NewServer(o)
		slowed, other, began := pipeTo(t.Context(), t, s), pipeTo(t.Context(), t, s), time.Now()
		slowed.ask(login("cart pw"))
		other.ask(appLogin)
		large := strings.Replace(setOf("cart:1", 300_000), "\r", " noreply\r", 1)
		small := strings.Repeat("delete cart:2 noreply\r\n", 50)
		done := make(chan string)
		go func() { done <- slowed.ask(large + small + large + "mn\r\n") }()
		synctest.Wait()
		if got := other.ask(setOf("k", 300_000)); got != lineStored || time.Since(began) > time.Second {
			t.Errorf("another user got %q after %v", got, time.Since(began))
		}
		got := <-done
		got += slowed.ask("mn\r\n") // the rest of the wait comes before this
		if got != "MN\r\nMN\r\n" || time.Since(began).Round(time.Second) != 51*time.Second {
			t.Errorf("the limited user got %q after %v", got, time.Since(began))
		}
	})
}

func TestRateRefusesOnlyWhatCannotRunWithinTheTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _, file := limited(t, "requests 2")
		asUser(t, s, "cart pw", "get cart:1 cart:2\r\n")
		var waiters sync.WaitGroup
		began := time.Now()
		for i := range 4 {
			waiters.Go(func() {
				got := playGuarded(s, login("cart pw")+"mg cart:1\r\n", 1<<20)
				turn := time.Duration(i+1) * time.Second / 2
				if took := time.Since(began).Round(time.Millisecond); got != lineStored+"EN\r\n" || took != turn {
					t.Errorf("waiter %d got %q after %v", i, got, took)
				}
			})
			synctest.Wait()
		}

		file.write(t, withLimits("requests 2", "connections 9")) // a reload refills nothing
		in := setLine("cart:2", "quit") + "mn\r\nget cart:1 cart:2\r\nmd cart:1\r\n"
		if got := asUser(t, s, "cart pw", in); got != lineUserRate+"MN\r\n"+lineUserRate+lineUserRate {
			t.Errorf("text: %q", got)
		}
		got := parseFrames(t, playGuarded(s,
			requests(plain("\x00cart\x00pw"), frame{key: "cart:1"}, frame{opcode: opNoop}), 1<<20))
		if !slices.Equal(statuses(got), []binaryStatus{statusOK, statusTemporary, statusOK}) {
			t.Errorf("binary: %+v", got)
		}
		other := asUser(t, s, "app s3cret: #x", strings.Repeat("mg cart:2\r\n", 9))
		if other != strings.Repeat("EN\r\n", 9) || time.Since(began) != 0 {
			t.Errorf("another user got %q after %v", other, time.Since(began))
		}
		in = "set cart:1 0 0 1 noreply\r\nv\r\nmg cart:1\r\n"
		if got := asUser(t, s, "cart pw", in); got != "HD\r\n" {
			t.Errorf("noreply behind a full queue: %q", got)
		}
		waiters.Wait()
		if _, usage := file.cart(); usage.Requests != 8 || usage.Refusals[0].Count != 4 {
			t.Errorf("%+v", usage)
		}
	})
}

func TestLongPipelineLeavesTurnsToOtherConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _, _ := limited(t, "requests 10")
		var bulk sync.WaitGroup
		bulk.Go(func() { playGuarded(s, login("cart pw")+"get"+strings.Repeat(" cart:1", 300)+"\r\n", 1<<20) })
		synctest.Wait()
		began := time.Now()
		got := asUser(t, s, "cart pw", "mg cart:1\r\n")
		if took := time.Since(began).Round(time.Millisecond); got != "EN\r\n" || took != 200*time.Millisecond {
			t.Errorf("got %q after %v", got, took)
		}
		bulk.Wait()
	})
}

func TestLoginWaitsForTheDebtOfClosedConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _, file := limited(t, "requests 10")
		u, _ := file.cart()
		for range 15 {
			u.Rate.Borrow(time.Second)
		}
		began := time.Now()
		asUser(t, s, "app s3cret: #x", "")
		other := time.Since(began)
		asUser(t, s, "cart pw", "")
		if took := time.Since(began).Round(time.Millisecond); other != 0 || took != time.Second/2 {
			t.Errorf("the login took %v, and another user's %v", took, other)
		}
	})
}
