package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// pathRow is one way to use Kai.
type pathRow struct {
	name string
	base string // the row of the plain text protocol that it is compared with
	// step makes one operation, or several, and returns their number. It is nil for a command of kai.
	step   func(*pathClient) (int, error)
	gets   int    // per cent
	scheme string // of its targets
	hot    bool   // its keys are counters
}

// large ends the name of a row with large values.
const large = "-large"

var pathRows = []pathRow{
	{name: "text", base: "text", step: (*pathClient).text, gets: 90},
	{name: "binary", base: "text", step: (*pathClient).binary, gets: 90},
	{name: "meta", base: "text", step: (*pathClient).meta, gets: 90},
	{name: "tls", base: "text", step: (*pathClient).text, gets: 90, scheme: tlsScheme},
	{name: "unix", base: "text", step: (*pathClient).text, gets: 90, scheme: unixScheme},
	{name: "get", base: "text", step: (*pathClient).text, gets: 100},
	{name: "multiget", base: "get", step: (*pathClient).multiGet},
	{name: "set", base: "text", step: (*pathClient).text},
	{name: "incr", base: "set", step: (*pathClient).incr, hot: true},
	{name: "cas", base: "set", step: (*pathClient).cas, hot: true},
	{name: "get" + large, base: "get", step: (*pathClient).text, gets: 100},
	{name: "set" + large, base: "set", step: (*pathClient).text},
	{name: "import", base: "set"}, {name: "export", base: "get"}, {name: "restore", base: "set"},
	{name: "import" + large, base: "set" + large}, {name: "export" + large, base: "get" + large},
	{name: "restore" + large, base: "set" + large},
}

// pathData is a number of records with values of one size.
type pathData struct{ records, value int }

// pathsPlan is what "kaibench paths" was asked to do.
type pathsPlan struct {
	binaries     [2]string // thisBuild and earlierBuild
	dir          string
	rows         []string
	rounds       int
	duration     time.Duration
	small, large pathData
}

// pathsCommand is "kaibench paths". After a failure, it still prints what it has measured.
func pathsCommand(ctx context.Context, args []string, out, note io.Writer) error {
	p, err := parsePaths(args, note)
	if err != nil {
		return err
	}
	_, _ = fmt.Fprintf(out, "%s\n%s\n", shellJoin(append([]string{"kaibench", "paths"}, args...)), machine(p.dir))
	table := &pathsTable{note: note}
	err = p.measure(ctx, table)
	return errors.Join(err, table.print(out))
}

func parsePaths(args []string, note io.Writer) (p pathsPlan, err error) {
	var names []string
	for _, row := range pathRows {
		names = append(names, row.name)
	}
	fs := flag.NewFlagSet("kaibench paths", flag.ContinueOnError)
	fs.StringVar(&p.binaries[thisBuild], "kai", "bin/kai", "path of the kai binary")
	fs.StringVar(&p.binaries[earlierBuild], "earlier", "bin/kai-earlier", "path of the kai binary to compare with")
	fs.StringVar(&p.dir, "dir", os.TempDir(), "directory for temporary data, on the disk to measure")
	rows := fs.String("rows", strings.Join(names, ","), "paths to measure")
	fs.IntVar(&p.rounds, "rounds", 3, "number of rounds; each measures every path on both builds")
	fs.DurationVar(&p.duration, "duration", 700*time.Millisecond, "length of one build's turn at one kind of request")
	fs.IntVar(&p.small.records, "records", 30_011, "number of small records")
	fs.IntVar(&p.small.value, "value", 137, "bytes of a small value")
	fs.IntVar(&p.large.records, "large-records", 499, "number of large records")
	fs.IntVar(&p.large.value, "large-value", 100_003, "bytes of a large value")
	if err := parse(fs, args, note); err != nil {
		return p, err
	}
	p.rows = strings.Split(*rows, ",")
	switch {
	case slices.ContainsFunc(p.rows, func(name string) bool { return !slices.Contains(names, name) }):
		return p, usagef("-rows %q: must be some of %s", *rows, strings.Join(names, ","))
	case p.rounds < 1:
		return p, usagef("-rounds %d: must be positive", p.rounds)
	case p.duration <= 0:
		return p, usagef("-duration %v: must be positive", p.duration)
	case min(p.small.records, p.large.records) < 1 || max(p.small.records, p.large.records) > maxKeys/10:
		return p, usagef("-records and -large-records: must be from 1 to %d", maxKeys/10)
	case min(p.small.value, p.large.value) < keyLen || max(p.small.value, p.large.value) > 1e6:
		return p, usagef("-value and -large-value: must be from %d to 1000000", keyLen)
	}
	return p, nil
}

// measure runs the rounds. Requests go to one cluster of each build, which lasts for the whole run.
func (p pathsPlan) measure(ctx context.Context, table *pathsTable) error {
	rows := slices.DeleteFunc(slices.Clone(pathRows), func(row pathRow) bool {
		return row.step == nil || !slices.Contains(p.rows, row.name)
	})
	var clusters [2]*scaleCluster
	for build := 0; build < len(clusters) && len(rows) > 0; build++ {
		c, err := p.start(ctx, build)
		defer c.close()
		if err == nil {
			err = p.preload(ctx, c)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", buildNames[build], err)
		}
		clusters[build] = c
		_, _ = fmt.Fprintf(table.note, "%s: started, and stored the records\n", buildNames[build])
	}
	for round := range p.rounds {
		builds := []int{round % 2, 1 - round%2}
		for _, row := range rows {
			for _, build := range builds {
				turn, err := p.requests(ctx, clusters[build], row, round)
				if err := cmp.Or(context.Cause(ctx), clusters[build].alive(), err); err != nil {
					return fmt.Errorf("%s, %s: %w", row.name, buildNames[build], err)
				}
				table.add(row.name, build, turn)
			}
		}
		for _, suffix := range []string{"", large} {
			for _, build := range builds {
				if err := p.bulk(ctx, build, suffix, table); err != nil {
					return fmt.Errorf("%s: %w", buildNames[build], cmp.Or(context.Cause(ctx), err))
				}
			}
		}
	}
	return nil
}

// start starts three nodes that serve plaintext, TLS and a Unix socket each. Close them also after an error.
func (p pathsPlan) start(ctx context.Context, build int) (*scaleCluster, error) {
	c, err := newScaleCluster(scalePlan{dir: p.dir}, p.binaries[build])
	if err != nil {
		return c, err
	}
	cert, key := filepath.Join(c.dir, "tls.crt"), filepath.Join(c.dir, "tls.key")
	err = writeSelfSigned(cert, key)
	for n := 0; n < scaleNodes && err == nil; n++ {
		c.plan.env = []string{
			"KAI_LISTEN=" + c.ports[nodePorts*n] + "," + c.socket(n),
			"KAI_TLS_CERT_FILE=" + cert, "KAI_TLS_KEY_FILE=" + key, "KAI_TLS_MODE=optional",
			"KAI_MEMORY_LIMIT=1GiB", // by default, each node would claim most of the shared machine
		}
		err = c.addNode()
	}
	if c.plan.env = nil; err != nil { // commands get these settings too, and must use plaintext
		return c, err
	}
	return c, c.wake(ctx, 0)
}

const unixScheme = "unix:"

// socket returns the target of node n's Unix socket.
func (c *scaleCluster) socket(n int) string {
	return unixScheme + filepath.Join(c.dir, fmt.Sprint(n, ".sock"))
}
