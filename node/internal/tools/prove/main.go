//go:build unix

// Command prove tests Kai in the user's own AWS account, and then removes what it created. make prove-aws runs it from
// the repository root. See terraform/prove/README.md.
package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"
)

const offer = `This tests Kai in AWS account %s, region %s,
as %s.

It creates  a VPC with a NAT gateway, a load balancer, 4 to 7 m6i.large instances with volumes, an image repository,
            two buckets, a KMS key, secrets, IAM roles, a log group, alarms and an empty table.
It costs    about 0.70 USD an hour at the list prices of us-east-1, for an estimated two hours.
It removes  all of that afterwards, also after a failure or Ctrl-C. AWS holds the deleted KMS key for 30 days, free.

Keep this machine awake, and use credentials that last four hours.
If this command is killed, finish the removal with: make prove-aws-remove

Type the account number to go ahead: `

func main() {
	dir := flag.String("dir", ".prove-aws", "directory for the logs, and for the state that the removal needs")
	remove := flag.Bool("remove", false, "only remove what an earlier run has left")
	endpoint := flag.String("ledger", "", "run as the client: keep a ledger of writes to this memcache address")
	flag.Parse()
	var err error
	switch {
	case flag.NArg() > 0:
		flag.Usage()
		os.Exit(2)
	case *endpoint != "":
		err = serveLedger(*endpoint)
	default:
		err = start(*dir, *remove)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "prove:", err)
		os.Exit(1)
	}
}

func start(dir string, onlyRemove bool) error {
	held, err := lock(dir)
	if err != nil {
		return fmt.Errorf("%w; if another make prove-aws is running, wait for it to end", err)
	}
	defer func() { _ = held.Close() }()
	r := &run{dir: dir, progress: newProgress(os.Stdout)}
	unfinished, err := r.load()
	switch {
	case err != nil:
		return err
	case unfinished && onlyRemove:
		r.catchSignals()
		return r.remove()
	case unfinished:
		return fmt.Errorf("the run %s may have left resources in account %s: run make prove-aws-remove first",
			r.Name, r.Account)
	case onlyRemove:
		fmt.Printf("Nothing to remove: %s records no unfinished run.\n", dir)
		return nil
	}

	user, err := r.identify(context.Background())
	if err != nil {
		return err
	}
	fmt.Printf(offer, r.Account, r.Region, user)
	if !confirmed(os.Stdin, r.Account) {
		return errors.New("the answer is not the account number, so nothing was created")
	}
	fmt.Println()
	r.began = time.Now()
	ctx := r.catchSignals()
	if err := r.prepare(ctx); err != nil {
		return errors.Join(fmt.Errorf("nothing was created: %w", err), os.RemoveAll(r.work()))
	}
	return r.proveAndRemove(ctx)
}

func confirmed(input io.Reader, account string) bool {
	answer := bufio.NewScanner(input)
	return answer.Scan() && strings.TrimSpace(answer.Text()) == account
}

// catchSignals returns a context that an interrupt cancels. From now on neither an interrupt, a closed terminal nor a
// closed pipe ends the process, which must live to remove its resources.
func (r *run) catchSignals() context.Context {
	ctx, cancel := context.WithCancelCause(context.Background())
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	if !signal.Ignored(syscall.SIGHUP) { // nohup
		signal.Notify(signals, syscall.SIGHUP)
	}
	go func() {
		for {
			<-signals
			cancel(errors.New("interrupted"))
			r.say("Interrupted. Wait for Terraform to finish, and for the removal. " +
				"If you kill this command, run make prove-aws-remove.")
		}
	}()
	return ctx
}

func (r *run) proveAndRemove(ctx context.Context) error {
	var results []result
	d, err := r.create(ctx)
	if err == nil {
		results, err = prove(ctx, d, r.progress)
	}
	verdict := "PASSED: no acknowledged write was lost, all nodes left in order, and the alarms work."
	if err != nil {
		verdict = "FAILED: " + err.Error()
		r.say("%s", verdict)
		err = errors.New("the proof did not pass")
	}
	if d != nil {
		d.saveEvidence()
	}
	removal := r.remove()
	r.print(fmt.Sprintf("\n%s in account %s, %s\n%s%s\nLog: %s\n",
		r.Name, r.Account, r.Region, table(results), verdict, r.logPath()))
	return errors.Join(err, removal)
}
