package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"kai/node/console"
	"kai/node/durable"
	"kai/node/internal/cli/bundle"
)

// writeBundle writes the archive to path, or to stdout for "-". It leaves no incomplete file behind.
func (a app) writeBundle(ctx context.Context, path string, o bundle.Options) (err error) {
	var m bundle.Manifest
	opened := false
	write := func(to io.Writer) (err error) {
		opened = true
		_, _ = fmt.Fprintln(a.stderr, "\nCollecting the bundle…")
		m, err = bundle.Write(ctx, to, o)
		return err
	}
	if path == "-" {
		err = a.writeFile(path, write)
	} else {
		err = durable.Create(path, 0o600, func(f *os.File) error { return write(f) })
	}
	switch {
	case !opened && errors.Is(err, fs.ErrExist):
		return failed{exitUsage, fmt.Errorf("--bundle: %s exists; choose another name or remove it", path)}
	case !opened:
		return failed{exitUsage, fmt.Errorf("--bundle: %w", err)}
	case err != nil:
		return failed{exitFailure, fmt.Errorf("the bundle was not written: %w", err)}
	}
	p := printer{w: a.stderr}
	for _, omitted := range m.Omitted {
		p.wrap("omitted", len("omitted")+2, omitted.Path+": "+omitted.Reason)
	}
	if path == "-" {
		path = "the bundle"
	}
	p.line(fmt.Sprintf("wrote %s with data from %d of %s", path, m.Collected, number(m.Nodes, "node", "nodes")))
	return nil
}

// bundleOptions includes the report as kai doctor prints it.
func (a app) bundleOptions(client console.Client, q *ask, h console.Health, names nodeNames) bundle.Options {
	var report strings.Builder
	printer{w: &report, names: names}.health(h)
	return bundle.Options{Client: client, Timeout: q.timeout, Version: a.version, Report: report.String()}
}
