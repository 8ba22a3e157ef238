// Command secure runs Go's usual client with TLS and the text login. Its arguments are a node and the file of its
// authority.
package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"net"
	"os"
	"time"

	"github.com/bradfitz/gomemcache/memcache"
)

func connect(server string, config *tls.Config, login string) *memcache.Client {
	client := memcache.New(server)
	client.Timeout = 10 * time.Second
	client.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		conn.SetDeadline(time.Now().Add(client.Timeout))
		fmt.Fprintf(conn, "set auth x 0 %d\r\n%s\r\n", len(login), login)
		if reply, err := bufio.NewReader(conn).ReadString('\n'); reply != "STORED\r\n" {
			conn.Close()
			return nil, fmt.Errorf("login failed: %q, %v", reply, err)
		}
		return conn, nil
	}
	return client
}

func main() {
	authority, err := os.ReadFile(os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(authority)
	client := connect(os.Args[1], config, "app right")
	item := &memcache.Item{Key: "app:gomemcache", Value: bytes.Repeat([]byte("\x00\r\nEND\r\n"), 10_000)}
	if err := client.Set(item); err != nil {
		log.Fatal(err)
	}
	if got, err := client.Get(item.Key); err != nil || !bytes.Equal(got.Value, item.Value) {
		log.Fatalf("get gave a wrong result (error: %v)", err)
	}
	if client.Set(&memcache.Item{Key: "other"}) == nil || connect(os.Args[1], config, "app wrong").Set(item) == nil {
		log.Fatal("a forbidden set succeeded")
	}
	fmt.Println("ok gomemcache tls text")
}
