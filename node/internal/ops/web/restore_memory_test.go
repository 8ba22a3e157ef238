package web

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"kai/node/console"
)

type largeRestorer struct{ Restorer }

func (largeRestorer) MaxRecord() int { return 1 << 20 }

func TestConcurrentRestoresAreBoundedInBytes(t *testing.T) {
	body := make([]byte, 4<<20)
	for size, want := range map[int]int32{100 << 10: maxRestores, 1 << 20: 16, 4 << 20: 8} {
		synctest.Test(t, func(t *testing.T) {
			var running atomic.Int32
			finish := make(chan struct{})
			handler := recordsHandler(largeRestorer{}, func(*http.Request, recordReader) (console.Restoration, error) {
				running.Add(1)
				<-finish
				return console.Restoration{}, nil
			})
			const requests = 40
			for range requests {
				go handler(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", bytes.NewReader(body[:size])))
			}
			if synctest.Wait(); running.Load() != want {
				t.Errorf("%d requests of %d bytes run at once, want %d", running.Load(), size, want)
			}
			close(finish)
			if synctest.Wait(); running.Load() != requests {
				t.Errorf("only %d requests ran", running.Load())
			}
		})
	}
}
