package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"kai/node/internal/cli/datactl"
	"kai/node/internal/cli/progress"
)

// maxRejectedLines is how many rejected records are described; the rest are only counted.
const maxRejectedLines = 100

func (a app) importCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "import [FILE]", Short: "Store records from JSON Lines or from a running memcached",
		Args: cobra.MaximumNArgs(1),
		Long: `Store the records of FILE or stdin, in the format that kai export writes:

  {"key":"greeting","value":"hello","flags":0,"expires":1798761600}

key_base64 and value_base64 hold binary data; flags and expires (Unix seconds) are
optional. Records replace existing values, and expired ones are skipped. A bad line is
reported with its number, the others are still imported, and the exit code is 1.
An import that was interrupted can be run again.`,
		Example: `  kai import all.jsonl
  gunzip -c users.jsonl.gz | kai import
  kai import --from-memcached cache1:11211 --missing`,
	}
	f := newDataFlags(cmd, time.Minute)
	var opts datactl.ImportOptions
	out := newOutput(cmd)
	from := cmd.Flags().String("from-memcached", "",
		"copy the memcached at this host:port or tls://host:port instead of reading a file")
	fromAuth := cmd.Flags().String("from-auth-file", "", "file with the USER:PASSWORD line for --from-memcached")
	cmd.Flags().BoolVar(&opts.Missing, "missing", false, "leave keys alone that already have a value")
	cmd.Flags().BoolVar(&opts.DropExpiry, "drop-expiry", false, "store records without their expiry")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *from != "" && len(args) > 0 {
			return errors.New("give either a file or --from-memcached")
		}
		if *from == "" && *fromAuth != "" {
			return errors.New("--from-auth-file needs --from-memcached; the target uses KAI_CLI_AUTH_FILE")
		}
		target, err := a.server(f)
		if err != nil {
			return err
		}
		in := &importInput{}
		source := in.lines
		if *from != "" {
			if in.memcached, err = a.sourceServer(f, *from, *fromAuth); err != nil {
				return err
			}
			if source = in.records; in.memcached.Addr == target.Addr {
				return fmt.Errorf("%s is both source and target: name a Kai node with --server", target.Addr)
			}
		} else if in.file, in.size, err = a.openInput(cmd.Context(), args); err != nil {
			return err
		} else {
			defer in.file.Close()
		}
		counts, err := a.runImport(cmd.Context(), target, source, in.estimate, opts)
		if out.isJSON() {
			err = errors.Join(err, printJSON(a.stdout, counts))
		} else if err == nil || counts != (datactl.Imported{}) {
			a.printer().line(fmt.Sprintf("stored %s; skipped %d existing and %d expired; rejected %d",
				recordCount(counts.Stored), counts.Existing, counts.Expired, counts.Rejected))
		}
		if err == nil && counts.Rejected > 0 {
			err = fmt.Errorf("%s could not be imported: correct the errors above and run the import again",
				recordCount(counts.Rejected))
		}
		return dataExit(err)
	}
	return cmd
}

func (a app) runImport(
	ctx context.Context, target datactl.Server, source datactl.Source, total func() int64, opts datactl.ImportOptions,
) (datactl.Imported, error) {
	reporter, rejected := progress.New(a.stderr), 0
	task := reporter.Start("importing", "records")
	defer task.Finish()
	opts.Progress = func(done int64) {
		if n := total(); n > 0 {
			task.Update(done, n)
		} else {
			task.Count(done)
		}
	}
	opts.Rejected = func(where string, why error) {
		if rejected++; rejected <= maxRejectedLines {
			task.Finish()
			reporter.Notef("%s: %v", where, why)
		} else if rejected == maxRejectedLines+1 {
			reporter.Notef("further errors are only counted")
		}
	}
	return target.Import(ctx, source, opts)
}

// importInput is a file or a memcached.
type importInput struct {
	memcached    datactl.Server
	file         io.ReadCloser
	size         int64 // 0 if unknown
	bytes, count atomic.Int64
}

func (in *importInput) Read(p []byte) (int, error) {
	n, err := in.file.Read(p)
	in.bytes.Add(int64(n))
	return n, err
}

func (in *importInput) lines(_ context.Context, yield func(int64, datactl.Record, error) error) error {
	return datactl.ReadLines(in, func(line int64, r datactl.Record, bad error) error {
		in.count.Add(1)
		return yield(line, r, bad)
	})
}

func (in *importInput) records(ctx context.Context, yield func(int64, datactl.Record, error) error) error {
	return in.memcached.Records(ctx, "", func(r datactl.Record) error { return yield(0, r, nil) })
}

// estimate extrapolates the number of records from the part of the file read so far.
func (in *importInput) estimate() int64 {
	return int64(float64(in.count.Load()) * float64(in.size) / float64(max(in.bytes.Load(), 1)))
}

func (a app) openInput(ctx context.Context, args []string) (_ io.ReadCloser, size int64, err error) {
	if len(args) == 0 || args[0] == "-" {
		stdin, err := a.input(ctx, "name a file, redirect one to stdin, or use --from-memcached")
		return stdin, 0, err
	}
	f, err := os.Open(args[0])
	if err != nil {
		return nil, 0, failed{exitUsage, err}
	}
	if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
		size = info.Size()
	}
	return f, size, nil
}

// input returns stdin, whose reads fail once ctx ends. A terminal is refused with the given advice.
func (a app) input(ctx context.Context, advice string) (io.ReadCloser, error) {
	if f, ok := a.stdin.(*os.File); a.stdin == nil || ok && term.IsTerminal(int(f.Fd())) {
		return nil, failed{exitUsage, errors.New("no input: " + advice)}
	}
	r, w := io.Pipe()
	context.AfterFunc(ctx, func() { w.CloseWithError(context.Cause(ctx)) })
	go func() {
		_, err := io.Copy(w, a.stdin)
		w.CloseWithError(err)
	}()
	return r, nil
}
