// Command probe runs commands with gomemcache; see rig/probes.go.
package main

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/bradfitz/gomemcache/memcache"
)

var clients = map[string]*memcache.Client{}

func run(verb, key string, args []string) (result string, err error) {
	var item *memcache.Item
	switch verb {
	case "open":
		clients[key] = memcache.New(args[0])
		clients[key].Timeout, err = time.ParseDuration(args[1] + "s")
		return "ok " + key, err
	case "set":
		item = &memcache.Item{Key: key, Value: []byte(args[0])}
		if len(args) > 1 {
			if _, err := fmt.Sscan(args[1], &item.Expiration); err != nil {
				return "", err
			}
		}
		return "stored", clients[key].Set(item)
	case "flush":
		return "ok", clients[key].FlushAll()
	case "get":
		if item, err = clients[key].Get(key); errors.Is(err, memcache.ErrCacheMiss) {
			err = nil
		}
	default:
		var items map[string]*memcache.Item
		items, err = clients[key].GetMulti([]string{key})
		item = items[key]
	}
	if item == nil {
		return "miss", err
	}
	return "hit " + string(item.Value), err
}

func main() {
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		words := strings.Fields(input.Text())
		result, err := run(words[0], words[1], words[2:])
		if err != nil {
			result = fmt.Sprintf("error %q", err)
		}
		fmt.Println(result)
	}
}
