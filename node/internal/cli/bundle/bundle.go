// Package bundle collects a cluster's diagnostics into one archive, for kai doctor --bundle.
//
// It copies only the routes that it lists, and none of them returns a secret, a key or a value. Keep it so: the key
// routes show keys, the command line may hold anything, and goroutine dumps with debug=2 and execution traces show
// arguments. Profiles hold only stacks and counts.
package bundle

import (
	"archive/tar"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"io"
	"slices"
	"time"

	"kai/node/console"
	"kai/node/internal/base/oneline"
)

// root is the archive's only top-level directory.
const root = "kai-bundle/"

// Options configures Write.
type Options struct {
	// Client reaches one node, which lists the others. They are asked with the same credentials.
	Client console.Client
	// Timeout bounds one request.
	Timeout time.Duration
	// Version is that of the command, and Report its diagnosis as text.
	Version, Report string
}

// Manifest describes an archive. It is the archive's last file.
type Manifest struct {
	Created time.Time `json:"created"`
	Version string    `json:"version"`
	// AskedNode is the node whose view the directory cluster holds.
	AskedNode string `json:"asked_node"`
	// Collected of the cluster's Nodes have a directory.
	Nodes     int        `json:"nodes"`
	Collected int        `json:"collected"`
	Omitted   []Omission `json:"omitted"`
}

// Omission is a file or a directory that could not be collected.
type Omission struct {
	Path   string `json:"path"`
	Reason string `json:"reason"`
}

// file is an entry of the archive, or the reason why it is missing.
type file struct {
	path string
	data []byte
	err  error
	// first marks one file of each node.
	first bool
}

// Write writes a gzipped tar archive. Nodes and routes that fail are listed in the manifest. It fails only if the first
// node gives no status, w fails or ctx ends.
func Write(ctx context.Context, w io.Writer, o Options) (Manifest, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	asking, release := context.WithTimeout(ctx, o.Timeout)
	defer release()
	status, err := o.Client.Status(asking)
	if err != nil {
		return Manifest{}, err
	}
	m := Manifest{
		Created: time.Now().UTC().Truncate(time.Second), Version: o.Version, AskedNode: status.NodeID,
		Nodes: len(status.Nodes), Omitted: []Omission{},
	}
	zipped := gzip.NewWriter(w)
	archive := tar.NewWriter(zipped)
	add := func(path string, data []byte) {
		data = redact(path, data)
		header := tar.Header{Name: root + path, Mode: 0o600, Size: int64(len(data)), ModTime: m.Created}
		err := archive.WriteHeader(&header)
		if err == nil {
			_, err = archive.Write(data)
		}
		if err != nil {
			cancel(err)
		}
	}
	add("doctor.txt", []byte(o.Report))
	files := make(chan file)
	go collector{o, files}.collect(ctx, status)
	for f := range files {
		if f.err != nil {
			m.Omitted = append(m.Omitted, Omission{f.path, oneline.Of(f.err.Error(), 400)})
			continue
		}
		if add(f.path, f.data); f.first {
			m.Collected++
		}
	}
	slices.SortFunc(m.Omitted, func(a, b Omission) int { return cmp.Compare(a.Path, b.Path) })
	manifest, err := json.MarshalIndent(m, "", "  ")
	add("manifest.json", append(manifest, '\n'))
	if err = cmp.Or(err, context.Cause(ctx)); err != nil {
		return m, err
	}
	return m, cmp.Or(archive.Close(), zipped.Close())
}
