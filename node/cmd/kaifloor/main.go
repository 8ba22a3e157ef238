//go:build linux

// Command kaifloor is a yardstick, no store: it sends the messages and makes the syncs of a cluster of one or three Kai nodes in which nothing
// fails, and does nothing else. No ballots, checksums, deadlines, Badger or telemetry; records are in a map, the log is never read, and any
// error ends the process. What it reaches on a machine is about the most that making Kai's own code faster could bring there.
//
// It takes the settings that kaibench gives a node: see make floor.
package main

import (
	"log"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"
)

func main() {
	n := &node{log: openLog(os.Getenv("KAI_DATA_DIR"), os.Getenv("KAI_DURABILITY") == "always")}
	own := os.Getenv("KAI_GOSSIP_LISTEN") // the only address that it is told of the others, too
	all := []string{own}
	if list, ok := strings.CutPrefix(os.Getenv("KAI_DISCOVERY"), "static:"); ok {
		all = strings.Split(list, ",")
	}
	n.self, n.links = slices.Index(all, own), make([]*link, len(all))
	peers := must(net.Listen("tcp", own))
	for i, addr := range all {
		if i != n.self {
			n.links[i] = newLink(dial(addr))
			n.all = append(n.all, n.links[i])
		}
	}
	for range len(all) - 1 {
		n.all = slices.Insert(n.all, 0, newLink(must(peers.Accept()))) // replies are flushed first
	}
	for _, l := range n.all {
		go n.read(l)
	}
	go n.log.run(n.flush)
	clients := must(net.Listen("tcp", os.Getenv("KAI_LISTEN")))
	go func() {
		for {
			go n.serve(must(clients.Accept()))
		}
	}()
	log.Fatal(http.ListenAndServe(os.Getenv("KAI_ADMIN_LISTEN"), http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})))
}

func dial(addr string) net.Conn {
	for {
		if conn, err := net.Dial("tcp", addr); err == nil {
			return conn
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}
