package memcache

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"
)

// listerFunc is a Lister of three items with 30 bytes.
type listerFunc func(ctx context.Context, visit func([]Item) error) error

func (f listerFunc) List(ctx context.Context, visit func([]Item) error) error { return f(ctx, visit) }
func (listerFunc) Count() (items, bytes uint64)                               { return 3, 30 }

func startLister(t *testing.T, list listerFunc) string {
	o := permissive(newModel())
	o.Lister = list
	_, addr := start(t, o)
	return addr
}

func TestDumps(t *testing.T) {
	at := time.Unix(1800000000, 0)
	addr := startLister(t, func(_ context.Context, visit func([]Item) error) error {
		for _, page := range [][]Item{
			{{Key: []byte("a b\r\n\x00"), CAS: 8, Written: at}}, nil,
			{{Key: []byte("Az9-._~:%@["), CAS: 7, Flags: 5, Size: 3, Written: at}},
			{{Key: []byte("é"), CAS: 9, Expiry: 4000000000, Size: 1, Written: at}},
		} {
			if err := visit(page); err != nil {
				return err
			}
		}
		return nil
	})
	const metadump = "key=a%20b%0D%0A%00 exp=-1 la=1800000000 cas=8 fetch=no cls=1 size=6 flags=0\n" +
		"key=Az9-._~%3A%25%40%5B exp=-1 la=1800000000 cas=7 fetch=no cls=1 size=14 flags=5\n" +
		"key=%C3%A9 exp=4000000000 la=1800000000 cas=9 fetch=no cls=1 size=3 flags=0\nEND\r\n"
	for request, want := range map[string]string{
		"lru_crawler metadump all":  metadump,
		"lru_crawler metadump hash": metadump,
		"lru_crawler metadump 7,1":  metadump,
		"lru_crawler metadump 2":    "END\r\n",
		"lru_crawler metadump 0":    lineBadClass,
		"lru_crawler metadump 1,64": lineBadClass,
		"lru_crawler mgdump x":      lineBadClass,
		"lru_crawler mgdump all":    "mg YSBiDQoA b\r\nmg Az9-._~:%@[\r\nmg é\r\nEN\r\n",
		"lru_crawler mgdump 2":      "EN\r\n",
		"lru_crawler metadump":      lineError,
		"lru_crawler crawl all":     lineError,
		"stats cachedump 1 0":       "ITEM Az9-._~:%@[ [3 b; 0 s]\r\nITEM é [1 b; 4000000000 s]\r\nEND\r\n",
		"stats cachedump 1 1":       "ITEM Az9-._~:%@[ [3 b; 0 s]\r\nEND\r\n",
		"stats cachedump 0 0":       "END\r\n",
		"stats cachedump 64 0":      "CLIENT_ERROR Illegal slab id\r\n",
		"stats cachedump 1":         "CLIENT_ERROR bad command line\r\n",
		"stats cachedump 1 x":       lineBadFormat,
	} {
		// The commands around it show that its lines keep their place in a pipeline.
		got := talk(t, addr, "get k\r\n"+request+"\r\nmn\r\n")
		if want = "END\r\n" + want + "MN\r\n"; got != want {
			t.Errorf("%s: got %q, want %q", request, got, want)
		}
	}
	if got := talk(t, addr, "stats items\r\n"); !strings.HasPrefix(got, "STAT items:1:number 3\r\n") {
		t.Errorf("stats items: %q", got)
	}
}

func TestFailedDumpHasNoEnd(t *testing.T) {
	addr := startLister(t, func(_ context.Context, visit func([]Item) error) error {
		return errors.Join(visit([]Item{{Key: []byte("k")}}), errors.New("no\r\nquorum"))
	})
	want := "mg k\r\nSERVER_ERROR listing incomplete: no quorum\r\nMN\r\n"
	if got := talk(t, addr, "lru_crawler mgdump all\r\nmn\r\n"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// Endless listings reach their clients as they go, are limited in number, and end when their clients leave.
func TestDumpsStreamAndAreBounded(t *testing.T) {
	ended := make(chan struct{}, maxDumps)
	addr := startLister(t, func(_ context.Context, visit func([]Item) error) (err error) {
		for page := []Item{{Key: []byte(strings.Repeat("k", 250))}}; err == nil; {
			err = visit(page)
		}
		ended <- struct{}{}
		return err
	})
	var clients []*net.TCPConn
	for range maxDumps {
		nc := dial(t, addr)
		io.WriteString(nc, "lru_crawler mgdump all\r\n")
		expect(t, nc, "mg kkk")
		clients = append(clients, nc)
	}
	if got := talk(t, addr, "stats cachedump 1 1\r\n"); got != lineDumpBusy {
		t.Errorf("one listing too many: %q", got)
	}
	for _, nc := range clients {
		nc.Close()
		select {
		case <-ended:
		case <-time.After(time.Minute):
			t.Fatal("a listing outlived its client")
		}
	}
}

func TestConfigGetCluster(t *testing.T) {
	o := permissive(newModel())
	o.Endpoints = func() (uint64, []Endpoint) {
		return 12, []Endpoint{{"a.example", "10.0.0.1", "11211"}, {"fd00::2", "fd00::2", "1"}}
	}
	_, addr := start(t, o)
	want := "CONFIG cluster 0 46\r\n12\na.example|10.0.0.1|11211 fd00::2|fd00::2|1\n\r\nEND\r\nERROR\r\nERROR\r\n"
	if got := talk(t, addr, "config get cluster\r\nconfig get other\r\nconfig\r\n"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
