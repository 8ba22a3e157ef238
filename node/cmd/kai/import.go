package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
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
		Use: "import [FILE]", Short: "Store records from a file or from a running memcached",
		Args: cobra.MaximumNArgs(1),
		Long: `Store the records of FILE or stdin, in the format that kai export writes:

  {"key":"greeting","value":"hello","flags":0,"expires":1798761600}

key_base64 and value_base64 hold binary data; flags and expires (Unix seconds) are
optional. The output of memcached-tool dump is read too, and either may be compressed
with gzip. Nothing is stored from a file in another format, or from a gzip file that
fails its checksum. {"key":"k","deleted":true} deletes a key, except with --missing.

Records replace existing values, and expired ones are skipped. A bad line is reported
with its number, the others are still imported, and the exit code is 1. An import that
was interrupted can be run again.

With --from-memcached, each record keeps the time that it has left by the source's clock.
With --missing too, a key that memcached deletes during the import is not brought back.
The --from flags configure the source, and the variables below the target.

During kai move, an import from memcached or from its dump needs --missing, and is
refused from kai move switch on.`,
		Example: `  kai import all.jsonl.gz
  memcached-tool cache1:11211 dump | kai import
  kai import --from-memcached cache1:11211 --missing`,
	}
	f, from := newDataFlags(cmd, time.Minute), newSourceFlags(cmd)
	var opts datactl.ImportOptions
	out := newOutput(cmd)
	cmd.Flags().StringVar(&from.addr, "from-memcached", "",
		"copy the memcached at this host:port or tls://host:port instead of reading a file")
	cmd.Flags().BoolVar(&opts.Missing, "missing", false, "leave keys alone that already have a value")
	cmd.Flags().BoolVar(&opts.DropExpiry, "drop-expiry", false, "store records without their expiry")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := from.check(args); err != nil {
			return err
		}
		target, err := a.server(f)
		if err != nil {
			return err
		}
		var counts datactl.Imported
		if from.addr != "" {
			source, invalid := a.sourceServer(f, from, target)
			if invalid != nil {
				return failed{exitUsage, invalid}
			}
			counts, err = a.importMemcached(cmd.Context(), source, target, opts)
		} else {
			in, invalid := a.openInput(cmd.Context(), args)
			if invalid != nil {
				return invalid
			}
			defer func() { _ = in.file.Close() }() // the check may have replaced it
			counts, err = a.importFile(cmd.Context(), in, target, opts)
		}
		if out.isJSON() {
			err = errors.Join(err, printJSON(a.stdout, counts))
		} else if err == nil || counts != (datactl.Imported{}) {
			a.printer().line(importSummary(counts))
		}
		if err == nil && counts.Rejected > 0 {
			err = fmt.Errorf("%s could not be imported: correct the errors above and run the import again",
				recordCount(counts.Rejected))
		}
		return dataExit(err)
	}
	return cmd
}

func importSummary(counts datactl.Imported) string {
	summary := fmt.Sprintf("stored %s; skipped %d existing and %d expired; rejected %d",
		recordsAndDeletions(counts.Stored, counts.Deleted), counts.Existing, counts.Expired, counts.Rejected)
	switch counts.IgnoredDeletions {
	case 0:
		return summary
	case 1:
		return summary + "; ignored 1 deletion because of --missing"
	}
	return fmt.Sprintf("%s; ignored %d deletions because of --missing", summary, counts.IgnoredDeletions)
}

func (a app) importFile(
	ctx context.Context, in *importInput, target datactl.Server, opts datactl.ImportOptions,
) (datactl.Imported, error) {
	target, err := target.Greet(ctx)
	if err == nil {
		err = in.checkGzip(ctx, progress.New(a.stderr))
	}
	if err != nil {
		return datactl.Imported{}, err
	}
	counts, err := a.runImport(ctx, target, in.records, in.estimate, opts)
	if in.format == datactl.Dump && counts.Expired > 0 {
		progress.New(a.stderr).Notef("warning: skipped %s as expired, but a dump has the times of memcached's clock, "+
			"which can be wrong; if that server still runs, use --from-memcached", recordCount(counts.Expired))
	}
	return counts, err
}

func (a app) runImport(
	ctx context.Context, target datactl.Server, source datactl.Source, total func() int64, opts datactl.ImportOptions,
) (datactl.Imported, error) {
	reporter, rejected := progress.New(a.stderr), 0
	if limit := target.MaxExpiry(); limit > 0 {
		reporter.Notef("warning: the server has a maximum expiry, so all imported records expire within %v", limit)
	}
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

// input returns stdin, whose reads fail once ctx ends. A terminal is refused with the given advice.
func (a app) input(ctx context.Context, advice string) (io.ReadCloser, error) {
	if a.stdin == nil || a.stdinIsTerminal() {
		return nil, failed{exitUsage, errors.New("no input: " + advice)}
	}
	return interruptible(ctx, a.stdin), nil
}

func (a app) stdinIsTerminal() bool {
	f, ok := a.stdin.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// interruptible returns a reader of from whose reads fail once ctx ends.
func interruptible(ctx context.Context, from io.Reader) io.ReadCloser {
	r, w := io.Pipe()
	context.AfterFunc(ctx, func() { w.CloseWithError(context.Cause(ctx)) })
	go func() {
		_, err := io.Copy(w, from)
		w.CloseWithError(err)
	}()
	return r
}
