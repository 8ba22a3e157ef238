package datactl

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
)

const (
	memcachedStats = "STAT libevent 2.1\r\n"
	proxyStats     = memcachedStats + "STAT proxy_conn_requests 0\r\n"
	kaiStats       = "STAT kai_version 1\r\n"
)

type fakeItem struct {
	value             string
	flags, ttl, token int
}

// fakeStore is a memcached or a node, depending on its statistics.
type fakeStore struct {
	mu     sync.Mutex
	items  map[string]fakeItem
	tokens int
	// evictions is what a switchedMove reports in its statistics.
	evictions int
	// before, if not nil, sees each command first. A reply from it replaces the usual one.
	before func(words []string) string
}

// newStore returns a store with lasting items, which are given as KEY=VALUE.
func newStore(pairs ...string) *fakeStore {
	f := &fakeStore{items: map[string]fakeItem{}}
	for _, pair := range pairs {
		key, value, _ := strings.Cut(pair, "=")
		f.put(key, fakeItem{value: value, ttl: -1})
	}
	return f
}

func (f *fakeStore) put(key string, it fakeItem) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.tokens++
	it.token = f.tokens
	f.items[key] = it
}

func (f *fakeStore) get(key string) (fakeItem, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	it, found := f.items[key]
	return it, found
}

func (f *fakeStore) remove(key string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.items, key)
}

func (f *fakeStore) serve(t *testing.T, stats string) Server {
	return serve(t, func(words []string) string {
		if f.before != nil {
			if reply := f.before(words); reply != "" {
				return reply
			}
		}
		if words[0] == "stats" {
			return stats + "END\r\n"
		}
		return f.reply(words)
	})
}

func (f *fakeStore) reply(words []string) (reply string) {
	switch words[0] {
	case "version":
		return "VERSION 1.6.38\r\n"
	case "mn":
		return "MN\r\n"
	case "kai_bulk":
		return "OK 0 0\r\n"
	case "lru_crawler":
		f.mu.Lock()
		defer f.mu.Unlock()
		for key, it := range f.items {
			reply += fmt.Sprintf("key=%s exp=-1 cas=%d\n", url.QueryEscape(key), it.token)
		}
		return reply + "END\r\n"
	case "gets":
		for _, key := range words[1:] {
			if it, found := f.get(key); found {
				reply += fmt.Sprintf("VALUE %s %d %d %d\r\n%s\r\n", key, it.flags, len(it.value), it.token, it.value)
			}
		}
		return reply + "END\r\n"
	}
	it, found := f.get(words[1])
	switch meta := fmt.Sprintf("c%d f%d t%d\r\n", it.token, it.flags, it.ttl); {
	case words[0] == "add" && found:
		return "NOT_STORED\r\n"
	case words[0] == "add":
		f.put(words[1], fakeItem{value: words[5], ttl: -1})
		return "STORED\r\n"
	case words[0] == "ms" && found && slices.Contains(words, "ME"):
		return "NS\r\n"
	case words[0] == "ms" && words[3][0] == 'C' && words[3] != fmt.Sprint("C", it.token):
		return "EX\r\n"
	case words[0] == "delete":
		f.remove(words[1])
		return "DELETED\r\n"
	case words[0] == "ms":
		f.put(words[1], fakeItem{value: words[len(words)-1], ttl: -1})
		it, _ = f.get(words[1])
		return fmt.Sprintf("HD c%d\r\n", it.token)
	case words[0] == "md" && words[2] != fmt.Sprint("C", it.token):
		return "EX\r\n"
	case words[0] == "md":
		f.remove(words[1])
		return "HD\r\n"
	case words[0] != "mg":
		return "ERROR\r\n"
	case !found:
		return "EN\r\n"
	case slices.Contains(words, "v"):
		return fmt.Sprintf("VA %d %s%s\r\n", len(it.value), meta, it.value)
	default:
		return "HD " + meta
	}
}

// compare returns the differences as sorted text.
func compare(t *testing.T, target Server, proxy *Server, sources ...Server) (string, Compared, error) {
	var found []string
	counts, err := target.Compare(t.Context(), sources, CompareOptions{
		Proxy: proxy, Progress: func(string, int64) {},
		Found: func(d Difference) error {
			found = append(found, fmt.Sprintf("%s:%s%s", d.Key, d.Kind, map[bool]string{true: ":repaired"}[d.Repaired]))
			return nil
		},
	})
	slices.Sort(found)
	return strings.Join(found, " "), counts, err
}

func TestCompareNamesEachDifference(t *testing.T) {
	t.Parallel()
	first := newStore("same=1", "a=1", "b=1", "c=1", "d=1", "twice=1", "twins=1")
	second := newStore("elsewhere=1", "twice=2", "twins=1")
	kai := newStore("same=1", "elsewhere=1", "b=2", "e=1", "twice=1", "twins=1")
	kai.put("c", fakeItem{value: "1", flags: 1, ttl: -1})
	kai.put("d", fakeItem{value: "1", ttl: 600})
	first.put("rounded", fakeItem{ttl: 600})
	kai.put("rounded", fakeItem{ttl: 602})
	first.put("expiring", fakeItem{ttl: 1})
	for i := range 2 * pipelineKeys {
		large := fakeItem{value: strings.Repeat("x", i*300), ttl: -1}
		first.put(fmt.Sprint("key=", i), large)
		kai.put(fmt.Sprint("key=", i), large)
	}
	got, counts, err := compare(t, kai.serve(t, kaiStats), nil,
		first.serve(t, memcachedStats), second.serve(t, memcachedStats))
	const want = "a:missing b:value c:flags d:expiry e:extra twice:ambiguous twice:ambiguous"
	if got != want || err != nil || counts != (Compared{Keys: 13 + 2*pipelineKeys, Different: 7}) {
		t.Errorf("got %s, %+v, %v; want %s", got, counts, err, want)
	}
}

func TestCompareAllowsForAMaximumExpiry(t *testing.T) {
	t.Parallel()
	source, kai := newStore(), newStore()
	for key, ttls := range map[string][2]int{
		"never": {-1, 900}, "longer": {5000, 1000}, "shorter": {600, 600}, "older": {5000, 5000},
		"cut": {600, 300}, "lengthened": {600, 900}, "unlimited": {5000, -1}, "beyond": {-1, 5000},
	} {
		source.put(key, fakeItem{ttl: ttls[0]})
		kai.put(key, fakeItem{ttl: ttls[1]})
	}
	const always = "beyond:expiry cut:expiry lengthened:expiry "
	for stats, want := range map[string]string{
		kaiStats + "STAT kai_max_expiry 1000\r\n": always + "unlimited:expiry",
		kaiStats: always + "longer:expiry never:expiry unlimited:expiry",
	} {
		got, _, err := compare(t, kai.serve(t, stats), nil, source.serve(t, memcachedStats))
		if got != want || err != nil {
			t.Errorf("got %s, %v; want %s", got, err, want)
		}
	}
}

func TestCompareToleratesWritesInFlight(t *testing.T) {
	t.Parallel()
	source, kai := newStore("late=new", "hot=0", "lost=0"), newStore("late=old", "hot=-1", "lost=-1")
	reads := map[string]int{}
	kai.before = func(words []string) string {
		if words[0] != "mg" {
			return ""
		}
		key := words[1]
		reads[key]++
		switch {
		case key == "late" && reads[key] == 2:
			kai.put(key, fakeItem{value: "new", ttl: -1})
		case key == "hot": // the copy is always three writes behind
			kai.put(key, fakeItem{value: fmt.Sprint(reads[key] - 4), ttl: -1})
		}
		if key != "late" {
			source.put(key, fakeItem{value: fmt.Sprint(reads[key]), ttl: -1})
		}
		return ""
	}
	// A key that changes all the time passes only if it is seen to match.
	got, _, err := compare(t, kai.serve(t, kaiStats), nil, source.serve(t, memcachedStats))
	if got != "lost:changing" || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestCompareRepairsOnlyThroughTheProxy(t *testing.T) {
	t.Parallel()
	source, kai := newStore("a=1", "refused=1"), newStore("b=1")
	kai.before = func(words []string) string {
		if !slices.Contains([]string{"stats", "kai_bulk", "lru_crawler", "mg", "gets"}, words[0]) {
			t.Errorf("the cluster got %q", words)
		}
		return ""
	}
	proxy := serve(t, func(words []string) string {
		switch strings.Join(words, " ") {
		case "stats":
			return proxyStats + "END\r\n"
		case "me a":
			kai.put("a", fakeItem{value: "1", ttl: -1})
			return "ME a exp=-1\r\n"
		case "me b":
			kai.remove("b")
			return "EN\r\n"
		case "me refused":
			return "SERVER_ERROR the copy to Kai failed (outcome unknown)\r\n"
		}
		return "ERROR\r\n"
	})
	got, counts, err := compare(t, kai.serve(t, kaiStats), &proxy, source.serve(t, memcachedStats))
	const want = "a:missing:repaired b:extra:repaired refused:missing"
	if got != want || err != nil || counts.Different != 1 || counts.Repaired != 2 {
		t.Errorf("got %s, %+v, %v; want %s", got, counts, err, want)
	}
}

func TestCompareFailsOnDoubt(t *testing.T) {
	const line = "key=a exp=-1 cas=1\n"
	for _, c := range []struct{ command, reply, want string }{
		{"lru_crawler metadump hash", "BUSY currently processing crawler request\r\n", "BUSY"},
		{"lru_crawler metadump hash", "BADCLASS invalid class id\r\n", "1.6.10"},
		{"lru_crawler metadump hash", line + hangUp, "cannot list"},
		{"lru_crawler metadump hash", line + "END\r\n exp=-1 cas=2\n", "incomplete"},
		{"lru_crawler metadump hash", "key=a" + line + "END\r\n", "incomplete"},
		{"mg a", "SERVER_ERROR out of memory\r\n", "out of memory"},
		{"mg a", "VA 1 f0 t-1\r\n1\r\n", "VA 1"},
		{"stats", proxyStats + "END\r\n", "not a memcached"},
		{"stats", memcachedStats + kaiStats + "END\r\n", "not a memcached"},
	} {
		store := newStore("a=1")
		store.before = func(words []string) string {
			if strings.HasPrefix(strings.Join(words, " "), c.command) {
				return c.reply
			}
			return ""
		}
		source := store.serve(t, memcachedStats)
		if strings.HasPrefix(c.reply, "BUSY") {
			source.Timeout = settleTime
		}
		_, _, err := compare(t, newStore("a=1").serve(t, kaiStats), nil, source)
		if !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("after %q: %v, want %q", c.reply, err, c.want)
		}
	}
	source, kai := newStore().serve(t, memcachedStats), newStore().serve(t, kaiStats)
	if _, _, err := compare(t, source, nil, source); !strings.Contains(fmt.Sprint(err), "not a Kai node") {
		t.Errorf("memcached as the cluster: %v", err)
	}
	if _, _, err := compare(t, kai, &source, source); !strings.Contains(fmt.Sprint(err), "not memcached's proxy") {
		t.Errorf("memcached as the proxy: %v", err)
	}
}

func TestCompareNeverReliesOnOneReplica(t *testing.T) {
	kai, nearest := newStore("a=1"), true
	kai.before = func(words []string) string {
		if nearest = nearest && words[0] != "kai_bulk"; nearest && words[0] == "mg" {
			t.Errorf("one replica may answer %q", words)
		}
		return ""
	}
	got, _, err := compare(t, kai.serve(t, kaiStats), nil, newStore("a=1").serve(t, memcachedStats))
	if got != "" || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
}
