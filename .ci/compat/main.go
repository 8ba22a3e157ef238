// Command compat reports changes that would break a program written against a released build of Kai. It inspects
// and runs both builds in the same way, so there is no recorded baseline to maintain. Run it with "make compat".
//
// It is a separate module so that its dependencies are not Kai's.
package main

import (
	"context"
	_ "embed"
	"errors"
	"flag"
	"fmt"
	"go/types"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
)

//go:embed accepted.txt
var acceptedFile string

// build is one version of Kai and what was observed of it.
type build struct {
	source, binary string
	packages       []*types.Package

	variables, commands, terraform          facts
	routes, output, metrics, stats, replies facts
}

func main() {
	var old, cur build
	commit := flag.String("commit", "", "released commit")
	flag.StringVar(&old.binary, "released", "", "kai binary built from that commit")
	flag.StringVar(&cur.source, "source", "", "root of the working tree")
	flag.StringVar(&cur.binary, "kai", "", "kai binary built from the working tree")
	flag.Parse()
	if *commit == "" || old.binary == "" || cur.source == "" || cur.binary == "" {
		flag.Usage()
		os.Exit(2)
	}
	if err := run(*commit, &old, &cur); err != nil {
		fmt.Fprintln(os.Stderr, "compat:", err)
		os.Exit(1)
	}
}

func run(commit string, old, cur *build) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, 20*time.Minute)
	defer cancel()
	var err error
	if old.source, err = os.MkdirTemp("", "kai-released-"); err != nil {
		return err
	}
	defer os.RemoveAll(old.source)
	archive := filepath.Join(old.source, "source.tar")
	for _, args := range [][]string{
		{"git", "-C", cur.source, "archive", "-o", archive, commit},
		{"tar", "-x", "-f", archive, "-C", old.source},
	} {
		if out, err := exec.CommandContext(ctx, args[0], args[1:]...).CombinedOutput(); err != nil {
			return fmt.Errorf("cannot extract commit %s: %w: %s", commit, err, out)
		}
	}

	fmt.Fprintf(os.Stderr, "reading %s and the working tree\n", commit)
	if err := errors.Join(old.inspect(ctx), cur.inspect(ctx)); err != nil {
		return err
	}
	fmt.Fprintln(os.Stderr, "running a three-node cluster of each")
	optional := optionalFields(old.packages)
	var g errgroup.Group
	for _, b := range []*build{old, cur} {
		g.Go(func() error { return b.exercise(ctx, optional) })
	}
	if err := g.Wait(); err != nil {
		return err
	}
	if err := checkMetricCoverage(old, cur); err != nil {
		return err
	}
	return report(os.Stdout, acceptedFile, []result{
		compareJSONTypes(old.packages, cur.packages),
		compare("variables", old.variables, cur.variables),
		compare("commands and flags", old.commands, cur.commands),
		compare("exit codes and -o json", old.output, cur.output),
		compare("HTTP routes", old.routes, cur.routes),
		compare("metrics", old.metrics, cur.metrics),
		compare("stats", old.stats, cur.stats),
		compare("memcache replies", old.replies, cur.replies),
		compareTerraform(old.terraform, cur.terraform),
	})
}

// inspect collects everything that needs no running node.
func (b *build) inspect(ctx context.Context) error {
	kai := func(args ...string) ([]byte, error) {
		out, err := b.command(ctx, nil, args...).Output()
		if err != nil {
			return nil, fmt.Errorf("%s %q: %w", b.binary, args, err)
		}
		return out, nil
	}
	b.variables, b.commands, b.terraform = facts{}, facts{}, facts{}
	var err error
	b.packages, err = loadPackages(ctx, b.source)
	return errors.Join(err, b.variables.addVariables(kai), b.commands.addCommands(kai),
		b.terraform.addTerraform(os.DirFS(b.source)))
}

// command prepares a kai command that sees only the given environment.
func (b *build) command(ctx context.Context, env []string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, b.binary, args...)
	cmd.Env = append([]string{"TMPDIR=" + os.TempDir()}, env...)
	return cmd
}
