package discovery

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

const (
	maxFileLine   = 1 << 20
	maxFilePeers  = 10000
	maxFileErrors = 10
)

// file is a seed file. It is read again for every lookup.
type file struct {
	path   string
	lookup lookup
}

// Peers returns the addresses on all valid lines, and an error that names the invalid ones. '#' starts a comment.
func (f file) Peers(ctx context.Context) ([]Peer, error) {
	r, err := os.Open(f.path)
	if err != nil {
		return nil, fmt.Errorf("discovery: %w", err)
	}
	defer r.Close() //nolint:errcheck // read only
	var targets []target
	var errs []error
	lines := bufio.NewScanner(transform.NewReader(r, unicode.BOMOverride(transform.Nop)))
	lines.Buffer(nil, maxFileLine)
	lines.Split(scanLines)
	for number := 1; lines.Scan(); number++ {
		line, _, _ := strings.Cut(lines.Text(), "#")
		found, err := parseTargets(strings.TrimPrefix(strings.TrimSpace(line), "- "))
		if err != nil && len(errs) < maxFileErrors {
			errs = append(errs, fmt.Errorf("discovery: %s:%d: %.400s", r.Name(), number, err))
		}
		if targets = append(targets, found...); len(targets) > maxFilePeers {
			return nil, fmt.Errorf("discovery: %s: more than %d addresses", r.Name(), maxFilePeers)
		}
	}
	if err := lines.Err(); err != nil {
		errs = append(errs, fmt.Errorf("discovery: %s: %w", r.Name(), err))
	}
	peers, err := f.lookup.all(ctx, targets)
	return peers, errors.Join(append(errs, err)...)
}

// parseFile removes quotes from a path, and expands a leading ~ or $HOME. Only a file:// URL has %XX escapes.
func parseFile(path string, l lookup) (Finder, error) {
	path = strings.Trim(path, quotes+",")
	if escaped, isURL := strings.CutPrefix(path, "//"); isURL {
		var err error
		if path, err = url.PathUnescape(escaped); err != nil {
			return nil, fmt.Errorf("%w; use file:PATH without //", err)
		}
	}
	if path == "" {
		return nil, errors.New("names no file; use file:path, such as file:/etc/kai/seeds")
	}
	if first, rest, _ := strings.Cut(path, "/"); first == "~" || first == "$HOME" || first == "${HOME}" {
		home, err := os.UserHomeDir()
		if err != nil {
			return nil, fmt.Errorf("%w; use an absolute path", err)
		}
		path = filepath.Join(home, rest)
	}
	return file{path, l}, nil
}

// scanLines is bufio.ScanLines, but also ends a line at a lone CR.
func scanLines(data []byte, atEOF bool) (int, []byte, error) {
	if i := bytes.IndexAny(data, "\r\n"); i >= 0 && i+1 < len(data) && data[i] == '\r' && data[i+1] != '\n' {
		return i + 1, data[:i], nil
	}
	return bufio.ScanLines(data, atEOF)
}
