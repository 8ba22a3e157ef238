package memcache

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// beginLogin sends a login on a new connection, and returns once the server has answered it or is waiting.
func beginLogin(ctx context.Context, t *testing.T, s *Server, credential string) (piped, <-chan string) {
	p, reply := pipeTo(ctx, t, s), make(chan string, 1)
	go func() { reply <- p.ask(login(credential)) }()
	synctest.Wait()
	return p, reply
}

func TestLoginWaitsForAClosingConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _, file := limited(t, "connections 1")
		began := time.Now()
		closing, _ := beginLogin(t.Context(), t, s, "cart pw")
		_, first := beginLogin(t.Context(), t, s, "cart pw")
		_, second := beginLogin(t.Context(), t, s, "cart pw")
		if got := pipeTo(t.Context(), t, s).ask(appLogin); got != lineStored || time.Since(began) > 0 {
			t.Errorf("another user got %q after %v", got, time.Since(began))
		}
		time.Sleep(2 * lookEvery) // the sweep needs this long to notice some closes
		_ = closing.Close()
		if got := <-first; got != lineStored || time.Since(began) != 2*lookEvery {
			t.Errorf("the first login got %q after %v", got, time.Since(began))
		}
		if got := <-second; got != lineUserConnections || time.Since(began) >= time.Second {
			t.Errorf("the second login got %q after %v", got, time.Since(began))
		}
		if _, usage := file.cart(); usage.Connections != 1 {
			t.Errorf("%d connections are counted", usage.Connections)
		}
		wantRefusals(t, s, map[string]uint64{"user_connections": 1})
	})
}

func TestShutdownEndsTheWaitForAConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _, _ := limited(t, "connections 1")
		ctx, stop := context.WithCancel(t.Context())
		began := time.Now()
		beginLogin(ctx, t, s, "cart pw")
		_, reply := beginLogin(ctx, t, s, "cart pw")
		stop()
		if got := <-reply; got != "" || time.Since(began) > 0 {
			t.Errorf("got %q after %v", got, time.Since(began))
		}
		wantRefusals(t, s, map[string]uint64{"shutting_down": 1})
	})
}
