//go:build linux

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

const stockDjango = `
CACHES = {"default": {"BACKEND": "django.core.cache.backends.memcached.PyMemcacheCache", "LOCATION": "%s"}}
SESSION_ENGINE = "django.contrib.sessions.backends.cache"
`

// TestClientsKeepStockSessions takes PHP and Django without a recipe through the faults of three nodes that have only
// discovery, a secret and a bucket set. Pages may fail, but each stored session must keep its count.
func TestClientsKeepStockSessions(t *testing.T) {
	clientsBuild(t)
	c := start(t, 3, "KAI_BOOTSTRAP_EXPECT=", "KAI_BACKUP_URL=file://"+t.TempDir(), rig.WiredSecret)
	whole := func() {
		c.Again()
		rig.Eventually(t, 3*rig.Slow, "all nodes have their replicas", func() error { return c.Balanced(3 * 1024) })
	}
	whole()
	front := startPrintedBalancer(t, c)
	django, php := &site{name: "Django", addr: front + ":8001"}, &site{name: "PHP", addr: front + ":8003"}
	rig.StartServer(t, django.addr, "/usr/bin/python3", "clients/django_site.py",
		rig.SavedRecipe(t, fmt.Sprintf(stockDjango, front+":11211")), django.addr)
	rig.StartServer(t, php.addr, "php", "-q", "-d", "session.save_handler=memcached",
		"-d", "session.save_path="+front+":11211", "-S", php.addr, "clients/php_site.php")

	ctx, cancel := context.WithCancel(t.Context())
	var browsing sync.WaitGroup
	defer browsing.Wait()
	defer cancel()
	var visitors []*visitor
	for range 4 {
		for _, s := range []*site{django, php} {
			v := newVisitor(t, s)
			visitors = append(visitors, v)
			browsing.Go(func() { v.browse(ctx) })
		}
	}
	// survives causes a fault and ends it. Each session must then count on from the highest number that it has shown.
	survives := func(name string, fault func()) {
		t.Log(name)
		fault()
		highest := make([]int64, len(visitors))
		for i, v := range visitors {
			highest[i] = v.highest.Load()
		}
		whole()
		for i, v := range visitors {
			rig.Eventually(t, 2*rig.Slow, "a session counts on after "+name, func() error {
				if v.highest.Load() <= highest[i] {
					return fmt.Errorf("%s stays at %d", v.site.name, highest[i])
				}
				return nil
			})
		}
	}
	for _, n := range c.Nodes {
		survives("the restart of node "+n.Name, func() { c.Check(n.End(syscall.SIGTERM, rig.Slow)) })
	}
	const outage = 4 * time.Second
	survives("a kill", func() { c.Nodes[0].Kill(); time.Sleep(outage) })
	survives("a lost quorum", func() { c.Nodes[1].Kill(); c.Nodes[2].Kill(); time.Sleep(outage) })
	survives("a scale to zero", func() { c.hibernate(3); c.destroy() })

	cancel()
	browsing.Wait()
	for _, v := range visitors {
		if v.regressed != "" {
			t.Errorf("%s: %s", v.site.name, v.regressed)
		}
	}
}

// visitor always presents the cookie of its first visit, to see what is stored even if the site has logged it out.
type visitor struct {
	site    *site
	client  *http.Client
	highest atomic.Int64
	// regressed describes the first visit that has found an older count in the session.
	regressed string
}

// firstCookies is a jar that ignores later cookies.
type firstCookies struct{ http.CookieJar }

func (j firstCookies) SetCookies(u *url.URL, cookies []*http.Cookie) {
	if len(j.Cookies(u)) == 0 {
		j.CookieJar.SetCookies(u, cookies)
	}
}

func newVisitor(t *testing.T, s *site) *visitor {
	jar, _ := cookiejar.New(nil) // never fails
	v := &visitor{site: s, client: &http.Client{
		Jar: firstCookies{jar}, Timeout: rig.Slow, Transport: &http.Transport{DisableKeepAlives: true},
	}}
	for want := range 3 {
		if got := s.visit(v.client); got != strconv.Itoa(want+1) {
			t.Fatalf("%s: visit %d got %.100q", s.name, want+1, got)
		}
	}
	v.highest.Store(3)
	return v
}

// browse visits until ctx ends. A page whose read has failed may show 1. A session that was overwritten or lost then
// shows 2, or never counts again.
func (v *visitor) browse(ctx context.Context) {
	for ; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
		count, err := strconv.ParseInt(v.site.visit(v.client), 10, 64)
		switch highest := v.highest.Load(); {
		case err != nil || count == 1:
		case count >= highest:
			v.highest.Store(count)
		case v.regressed == "":
			v.regressed = fmt.Sprintf("a session has gone from %d to %d", highest, count)
		}
	}
}
