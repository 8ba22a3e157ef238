package demo

import (
	"bufio"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"time"

	"kai/node/internal/base/beat"
)

const (
	// pause is the time between two requests to one node.
	pause = 25 * time.Millisecond
	users = 1000
)

// load sends sample traffic to one node until ctx ends. It reconnects after any failure.
func load(ctx context.Context, addr string) {
	for ok := true; ok; ok = beat.Sleep(ctx, time.Second) {
		if conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr); err == nil {
			send(ctx, conn)
		}
	}
}

// send reads and writes user records, of which a few are hot, until the connection fails or ctx ends.
func send(ctx context.Context, conn net.Conn) {
	hangUp := func() { _ = conn.Close() }
	defer hangUp()
	defer context.AfterFunc(ctx, hangUp)()
	replies := bufio.NewScanner(conn)
	popularity := rand.NewZipf(rand.New(rand.NewPCG(rand.Uint64(), 0)), 1.2, 1, users-1)
	for i := 0; beat.Sleep(ctx, pause); i++ {
		user := 1 + popularity.Uint64()
		request := fmt.Sprintf("get user:%d\r\n", user)
		if i%4 == 0 {
			value := fmt.Sprintf(`{"id":%d,"seen":%q}`, user, time.Now().UTC().Format(time.RFC3339))
			request = fmt.Sprintf("set user:%d 0 0 %d\r\n%s\r\n", user, len(value), value)
		}
		// Skipping to the reply to mn needs no parser, and also works after the user has changed a value.
		if _, err := fmt.Fprint(conn, request, "mn\r\n"); err != nil {
			return
		}
		for done := false; !done; done = strings.TrimSpace(replies.Text()) == "MN" {
			if !replies.Scan() {
				return
			}
		}
	}
}
