//go:build unix

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"
)

// foreign matches the user's variables that would give Terraform another state, or other arguments.
var foreign = regexp.MustCompile(`^TF_(DATA_DIR|WORKSPACE|CLI_ARGS|VAR_)`)

// command prepares a tool to run in a session of its own, so that only ctx interrupts it, and Ctrl-C does not.
func command(ctx context.Context, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Env = append(slices.DeleteFunc(os.Environ(), foreign.MatchString), "TF_IN_AUTOMATION=1", "TF_INPUT=0",
		"TF_CLI_ARGS=-no-color", "CHECKPOINT_DISABLE=1", "AWS_PAGER=", "AWS_CLI_AUTO_PROMPT=off")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGINT) }
	cmd.WaitDelay = 2 * time.Minute
	return cmd
}

// output runs a short command and returns what it prints.
func output(ctx context.Context, name string, args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	var stderr bytes.Buffer
	cmd := command(ctx, name, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, failure(ctx, cmd, err, stderr.String())
	}
	return bytes.TrimSpace(out), nil
}

func failure(ctx context.Context, cmd *exec.Cmd, err error, printed string) error {
	title := strings.Join(cmd.Args[:min(3, len(cmd.Args))], " ")
	if ctx.Err() != nil {
		return fmt.Errorf("%s: %w", title, context.Cause(ctx))
	}
	printed = printed[strings.Index(printed, "\nError: ")+1:] // Terraform's warnings come first
	lines := strings.Split(strings.TrimSpace(printed), "\n")
	return fmt.Errorf("%s: %w: %s", title, err, strings.Join(lines[max(0, len(lines)-12):], "\n"))
}

// logged runs a long command, and shows its latest line twice a minute. The command writes straight to the log file:
// if this process is killed, a pipe would break and kill Terraform before it has saved its state.
func (r *run) logged(ctx context.Context, cmd *exec.Cmd) error {
	readLog := func(from int) string {
		data, _ := os.ReadFile(r.logPath()) // only for display
		return string(data[min(from, len(data)):])
	}
	begin := len(readLog(0))
	cmd.Stdout, cmd.Stderr = r.log, r.log
	done := make(chan error, 1)
	go func() { done <- cmd.Run() }()
	for shown := begin; ; shown = len(readLog(0)) {
		select {
		case err := <-done:
			if err != nil {
				return failure(ctx, cmd, err, readLog(begin))
			}
			return nil
		case <-time.After(30 * time.Second):
			text := strings.TrimSpace("still running\n" + readLog(shown))
			r.say("  %s: %.100s", cmd.Args[0], text[strings.LastIndexByte(text, '\n')+1:])
		}
	}
}

// terraform runs Terraform, which inherits the lock of its directory and keeps it if this process is killed.
func (r *run) terraform(ctx context.Context, args ...string) error {
	held, err := lock(r.root())
	if err != nil {
		return err
	}
	defer func() {
		_ = syscall.Flock(int(held.Fd()), syscall.LOCK_UN) // a child of Terraform may outlive it
		_ = held.Close()
	}()
	cmd := command(ctx, "terraform", args...)
	cmd.Dir, cmd.ExtraFiles = r.root(), []*os.File{held}
	return r.logged(ctx, cmd)
}

// aws runs the AWS CLI in the run's region, and decodes its answer unless that is nil.
func (r *run) aws(ctx context.Context, answer any, args ...string) error {
	out, err := output(ctx, "aws", slices.Concat(args, []string{"--region", r.Region, "--output", "json"})...)
	if err != nil || answer == nil {
		return err
	}
	if err := json.Unmarshal(out, answer); err != nil {
		return fmt.Errorf("cannot read the answer of aws %s %s: %w", args[0], args[1], err)
	}
	return nil
}
