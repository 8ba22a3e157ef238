//go:build linux

package ordinary

import (
	"strings"
	"time"
)

// habit is one way in which applications use a server. Its unit of work is a request: a page, a load or a script's run.
type habit struct {
	name    string
	program []string      // takes the name as its last argument
	workers int           // on each route
	writes  int           // in each request
	pause   time.Duration // between a worker's requests, on average
	noreply bool          // the manual gives such clients their own port of HAProxy
	// revisits is set if each of the habit's keys is added to the value of its home, a key that it writes repeatedly.
	revisits bool
	// routes is set for the habits that play only in the conditions that are revisited. The others take usualRoutes.
	routes []route
	// ambiguous is set if the habit sends the same commands as a page with a false miss. After a failed read, a node
	// must refuse both.
	ambiguous bool
}

func (h habit) String() string { return h.name }

var (
	php    = []string{"php", "ordinary/clients/pages.php"}
	python = []string{"/usr/bin/python3", "ordinary/clients/writers.py"}
	ruby   = []string{"ruby", "ordinary/clients/pool.rb"}
	shell  = []string{"bash", "ordinary/clients/scripts.sh"}
)

// brief is short enough for a worker to begin a request in the first half of every stall.
const brief = 200 * time.Millisecond

var habits = []habit{
	{name: "page", program: php, workers: 1, writes: 1, pause: brief},
	{name: "persistent", program: php, workers: 1, writes: 1, pause: brief},
	{name: "pool", program: ruby, workers: 1, writes: 3, pause: brief},
	{name: "buffered", program: php, workers: 1, writes: 2, pause: brief},
	{name: "noreply", program: python, workers: 1, writes: 1, pause: brief, noreply: true},
	{name: "noreply-bulk", program: python, workers: 1, writes: 100, pause: time.Second, noreply: true},
	{name: "bulk", program: python, workers: 1, writes: 20, pause: time.Second},
	{name: "netcat", program: shell, workers: 1, writes: 32, pause: brief},
	{name: "script", program: shell, workers: 1, writes: 1, pause: brief},
	// A page that takes a failed read for a miss, and the innocents that a node could confuse with it.
	{name: "session", program: php, workers: 1, writes: 1, pause: brief, routes: textRoutes, revisits: true},
	{name: "fill", program: php, workers: 1, writes: 1, pause: brief, routes: textRoutes},
	{name: "blind", program: python, workers: 1, writes: 1, pause: brief, routes: textRoutes, revisits: true},
	{name: "retry", program: python, workers: 1, writes: 1, pause: brief, routes: textRoutes, revisits: true},
	{name: "checkout", program: ruby, workers: 1, writes: 3, pause: brief, routes: usualRoutes, revisits: true},
	{name: "checkouts", program: ruby, workers: 1, writes: 3, pause: brief, routes: usualRoutes, revisits: true,
		ambiguous: true},
}

// home returns the key whose value must contain the given key once that is written.
func (h habit) home(key string) string {
	if !h.revisits {
		return key
	}
	parts := strings.Split(key, "-") // the worker, its request and the place in that
	return parts[0] + "-" + parts[2]
}

// crowd is a PHP-FPM pool whose workers are all busy. It is the load that saturates a node, so it connects directly.
var crowd = habit{name: "crowd", program: php, workers: 100, writes: 1, pause: 100 * time.Millisecond}
