//go:build unix

package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"kai/node/internal/base/beat"
)

type caller struct{ Account, Arn string }

func (r *run) caller(ctx context.Context) (caller, error) {
	var c caller
	if err := r.aws(ctx, &c, "sts", "get-caller-identity"); err != nil {
		return c, fmt.Errorf("cannot identify the account; log in to AWS, or set AWS_PROFILE: %w", err)
	}
	return c, nil
}

// identify checks the tools, gives the run its identity, and returns the user's ARN. It changes nothing.
func (r *run) identify(ctx context.Context) (string, error) {
	for _, tool := range []string{"aws", "terraform", "docker"} {
		if _, err := exec.LookPath(tool); err != nil {
			return "", fmt.Errorf("%s is not on the PATH: install the AWS CLI, Terraform and Docker", tool)
		}
	}
	if _, err := output(ctx, "docker", "info"); err != nil {
		return "", fmt.Errorf("cannot build the image; start Docker: %w", err)
	}
	r.Region = cmp.Or(os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION"))
	if r.Region == "" {
		configured, err := output(ctx, "aws", "configure", "get", "region")
		if err != nil {
			return "", errors.New("no region is configured: set AWS_REGION")
		}
		r.Region = string(configured)
	}
	c, err := r.caller(ctx)
	if err != nil {
		return "", err
	}
	r.Name, r.Account = newRunName(), c.Account
	for _, k := range []kind{groups, volumes, repositories} {
		if _, err := r.list(ctx, k); err != nil {
			return "", fmt.Errorf("these credentials could not do the removal; use an administrator's: %w", err)
		}
	}
	r.Image = fmt.Sprintf("%s.dkr.ecr.%s.amazonaws.com/%s:proof", r.Account, r.Region, r.Name)
	return c.Arn, nil
}

// prepare does the local work, and records the run. Terraform gets a copy of its sources, so that the removal works
// after the checkout has changed.
func (r *run) prepare(ctx context.Context) error {
	if err := errors.Join(os.RemoveAll(r.work()), r.openLog()); err != nil {
		return err
	}
	r.say("Preparing %s; the log is %s", r.Name, r.logPath())
	for _, module := range []string{"aws", "prove"} {
		if err := copyModule(filepath.Join("terraform", module), filepath.Join(r.work(), module)); err != nil {
			return err
		}
	}
	build := command(ctx, "go", "build", "-buildvcs=false", "-ldflags=-s -w", "-o", filepath.Join(r.root(), "ledger"),
		"./node/internal/tools/prove")
	build.Env = append(build.Env, "GOOS=linux", "GOARCH=amd64", "CGO_ENABLED=0")
	if err := r.logged(ctx, build); err != nil {
		return err
	}
	if err := r.terraform(ctx, "init"); err != nil {
		return err
	}
	return r.save()
}

// copyModule copies a module's sources, but no state or variables that the user keeps beside them.
func copyModule(from, to string) error {
	entries, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(to, 0o700); err != nil {
		return err
	}
	for _, entry := range entries {
		if ext := filepath.Ext(entry.Name()); ext != ".tf" && ext != ".tftpl" {
			continue
		}
		data, err := os.ReadFile(filepath.Join(from, entry.Name()))
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(to, entry.Name()), data, 0o600); err != nil {
			return err
		}
	}
	return nil
}

// patient returns a context that ends ten minutes after ctx. It is for commands that create resources: AWS may carry
// out a request that was cancelled, and nothing would record the result.
func patient(ctx context.Context) (context.Context, context.CancelFunc) {
	later, cancel := context.WithCancel(context.Background())
	context.AfterFunc(ctx, func() {
		beat.Sleep(later, 10*time.Minute)
		cancel()
	})
	return later, cancel
}

func (r *run) create(ctx context.Context) (*deployment, error) {
	creating, cancel := patient(ctx)
	defer cancel()
	r.say("Building and pushing the image")
	err := r.aws(creating, nil, "ecr", "create-repository", "--repository-name", r.Name,
		"--tags", "Key=kai-prove,Value="+r.Name)
	if err != nil {
		return nil, err
	}
	if err := r.push(ctx); err != nil {
		return nil, err
	}

	r.say("Creating the network, the secrets, the group and the client")
	if err := r.terraform(creating, "apply", "-auto-approve"); err != nil {
		return nil, err
	}
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	out, err := output(ctx, "terraform", "-chdir="+r.root(), "output", "-json", "deployment")
	if err != nil {
		return nil, err
	}
	d := &deployment{run: r}
	if err := json.Unmarshal(out, &d.outputs); err != nil {
		return nil, fmt.Errorf("cannot read Terraform's output: %w", err)
	}
	r.say("Starting the ledger on the client")
	return d, d.startLedger(ctx)
}

func (r *run) push(ctx context.Context) error {
	password, err := output(ctx, "aws", "ecr", "get-login-password", "--region", r.Region)
	if err != nil {
		return err
	}
	registry, _, _ := strings.Cut(r.Image, "/")
	login := command(ctx, "docker", "login", "--username", "AWS", "--password-stdin", registry)
	login.Stdin = bytes.NewReader(password)
	if err := r.logged(ctx, login); err != nil {
		r.say("  pushing without a login, which works with a credential helper: %v", err)
	}
	return r.logged(ctx, command(ctx, "make", "push", "IMAGE="+r.Image, "IMAGE_PLATFORMS=linux/amd64"))
}
