// Command gomemcache runs Go's usual client. It writes through the first node and reads through all of them.
package main

import (
	"bytes"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/bradfitz/gomemcache/memcache"
)

func expect(what string, ok bool, err error) {
	if !ok || err != nil {
		log.Fatalf("%s gave a wrong result (error: %v)", what, err)
	}
}

func main() {
	writer, reader := memcache.New(os.Args[1]), memcache.New(os.Args[1:]...)
	writer.Timeout, reader.Timeout = 10*time.Second, 10*time.Second
	const key = "gomemcache"
	value := bytes.Repeat([]byte("\x00\r\nEND\r\n"), 10_000)

	expect("set", true, writer.Set(&memcache.Item{Key: key, Value: value, Flags: 7, Expiration: 100}))
	items, err := reader.GetMulti([]string{key, "missing"})
	item := items[key]
	expect("get", len(items) == 1 && bytes.Equal(item.Value, value) && item.Flags == 7, err)
	item.Value = []byte("41")
	expect("cas", true, reader.CompareAndSwap(item))
	expect("a second cas", errors.Is(writer.CompareAndSwap(item), memcache.ErrCASConflict), nil)
	expect("add", errors.Is(reader.Add(item), memcache.ErrNotStored), nil)
	n, err := writer.Increment(key, 2)
	expect("incr", n == 43, err)
	expect("delete", true, writer.Delete(key))
	expect("touch", errors.Is(reader.Touch(key, 100), memcache.ErrCacheMiss), nil)
	fmt.Println("ok gomemcache text")
}
