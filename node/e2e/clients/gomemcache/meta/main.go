// Command meta runs go-memcache, which pipelines meta commands and uses their leases. It writes through the first node
// and reads through the last.
package main

import (
	"bytes"
	"fmt"
	"log"
	"os"
	"strconv"

	"github.com/QuangTung97/go-memcache/memcache"
)

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}

func expect[T comparable](what string, got, want T) {
	if got != want {
		log.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

func main() {
	writer := must(memcache.New(os.Args[1], 1)).Pipeline()
	reader := must(memcache.New(os.Args[len(os.Args)-1], 1)).Pipeline()
	pipeline(writer, reader)
	leases(writer, reader)
	fmt.Println("ok go-memcache meta")
}

// pipeline sends all requests before it reads a reply.
func pipeline(writer, reader *memcache.Pipeline) {
	const keys = 200
	key := func(i int) string { return "meta-" + strconv.Itoa(i) }
	// The library omits the length of an empty value, which memcached refuses too.
	value := func(i int) []byte { return bytes.Repeat([]byte("\x00\r\nEN\r\n"), i+1) }
	var sets []func() (memcache.MSetResponse, error)
	for i := range keys {
		sets = append(sets, writer.MSet(key(i), value(i), memcache.MSetOptions{TTL: 600}))
	}
	var gets []func() (memcache.MGetResponse, error)
	for i, set := range sets {
		expect("ms", must(set()).Type, memcache.MSetResponseTypeHD)
		gets = append(gets, reader.MGet(key(i), memcache.MGetOptions{}))
	}
	for i, get := range gets {
		expect("mg", string(must(get()).Data), string(value(i)))
	}
	expect("a miss", must(reader.MGet(key(keys), memcache.MGetOptions{})()).Type, memcache.MGetResponseTypeEN)
}

// leases lets one of two clients fill a missing key, and then a stale one.
func leases(first, second *memcache.Pipeline) {
	const key = "meta-lease"
	get := func(p *memcache.Pipeline) memcache.MGetResponse {
		return must(p.MGet(key, memcache.MGetOptions{N: 600, CAS: true})())
	}
	fill := func(p *memcache.Pipeline, value string, token uint64) memcache.MSetResponseType {
		return must(p.MSet(key, []byte(value), memcache.MSetOptions{CAS: token})()).Type
	}
	won := get(first)
	expect("the first miss", won.Flags, memcache.MGetFlagW)
	expect("the second miss", get(second).Flags, memcache.MGetFlagZ)
	expect("the winner's ms", fill(first, "old", won.CAS), memcache.MSetResponseTypeHD)
	expect("a late ms", fill(second, "lost", won.CAS), memcache.MSetResponseTypeEX)

	expect("md I", must(first.MDel(key, memcache.MDelOptions{I: true, TTL: 600})()).Type, memcache.MDelResponseTypeHD)
	won = get(second)
	expect("the stale value", string(won.Data), "old")
	expect("the first stale hit", won.Flags, memcache.MGetFlagW|memcache.MGetFlagX)
	expect("the second stale hit", get(first).Flags, memcache.MGetFlagZ|memcache.MGetFlagX)
	expect("the refresh", fill(second, "new", won.CAS), memcache.MSetResponseTypeHD)
	expect("the fresh value", string(get(first).Data), "new")
	expect("md", must(first.MDel(key, memcache.MDelOptions{})()).Type, memcache.MDelResponseTypeHD)
	expect("a second md", must(second.MDel(key, memcache.MDelOptions{})()).Type, memcache.MDelResponseTypeNF)
}
