package main

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
)

type process struct {
	*exec.Cmd
	t   *testing.T
	log string
}

// start runs a program in a process group of its own, as a shell does.
func (e *emulator) start(input, name string, args ...string) process {
	log, err := os.CreateTemp(e.home, filepath.Base(name)+"-*.out")
	check(e.t, err)
	cmd := exec.CommandContext(e.t.Context(), name, args...)
	cmd.Dir, cmd.Env, cmd.SysProcAttr = repository, e.env, &syscall.SysProcAttr{Setpgid: true}
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(input), log, log
	check(e.t, cmd.Start())
	check(e.t, log.Close())
	return process{cmd, e.t, log.Name()}
}

func (e *emulator) prove(answer string, args ...string) process {
	return e.start(answer+"\n", filepath.Join(e.home, "prove"), append(args, "-dir", filepath.Join(e.home, "runs"))...)
}

// signal reaches the whole process group, as a terminal's signals do.
func (p process) signal(s syscall.Signal) {
	if err := syscall.Kill(-p.Process.Pid, s); err != nil {
		p.t.Error(err)
	}
}

func (p process) expect(code int, wants ...string) string {
	p.t.Helper()
	_ = p.Wait() // the exit code follows
	out := read(p.t, p.log)
	p.t.Log(out)
	if got := p.ProcessState.ExitCode(); got != code {
		p.t.Fatalf("the exit code is %d, want %d", got, code)
	}
	contains(p.t, out, wants...)
	return out
}

func (e *emulator) expectOnlyBystanders() {
	e.t.Helper()
	if after := e.account("inventory"); after != e.before {
		e.t.Errorf("the account held:\n%s\nand now holds:\n%s", e.before, after)
	}
	e.prove("", "-remove").expect(0, "Nothing to remove")
}

func deny(w http.ResponseWriter, _ *http.Request) {
	http.Error(w, "<Response><Errors><Error><Code>UnauthorizedOperation</Code></Error></Errors></Response>",
		http.StatusForbidden)
}

func TestEmulatedSuccess(t *testing.T) {
	e := newEmulator(t)
	e.prove("yes").expect(1, "account "+account, "eu-central-1", "USD", "nothing was created")

	check(t, os.Remove(filepath.Join(e.home, "make"))) // this test runs the real make push
	out := e.prove(account).expect(0, "Step 6 of 6", "PASSED", "Removed everything")
	e.expectOnlyBystanders()
	name := regexp.MustCompile(`kai-prove-\w+`).FindString(out)
	image := account + ".dkr.ecr.eu-central-1.amazonaws.com/" + name + ":proof"
	contains(t, read(t, filepath.Join(e.home, "docker.log")),
		"push "+image+"-amd64\n", "--purge "+image+"\n", "image rm "+image+"-amd64\n")
	contains(t, read(t, filepath.Join(e.home, "runs", name+".log")), "a line of a node", "PASSED")
}

func TestEmulatedLostWrite(t *testing.T) {
	e := newEmulator(t)
	e.on("TerminateInstanceInAutoScalingGroup", func(http.ResponseWriter, *http.Request) {
		s := e.cluster.store
		s.with(func() { delete(s.data, keyName(1)) })
	})
	e.prove(account).expect(1, "FAILED: replace a node: keys that LOST an acknowledged write: 1")
	e.expectOnlyBystanders()
}

// The creation fails halfway, and so does the first removal.
func TestEmulatedFailure(t *testing.T) {
	e := newEmulator(t)
	e.on("CreateNatGateway", deny)
	e.on("ReleaseAddress", deny)
	e.prove(account).expect(1, "FAILED: terraform apply", "UnauthorizedOperation", "not yet deleted: address",
		"MAY REMAIN")
	e.on("ReleaseAddress", nil)
	e.prove("", "-remove").expect(0, "Removed everything")
	e.expectOnlyBystanders()
}

// Ctrl-C arrives while AWS creates a resource. During the removal it arrives again, and the terminal closes.
func TestEmulatedInterrupt(t *testing.T) {
	e := newEmulator(t)
	p := e.prove(account)
	e.on("CreateVpc", func(http.ResponseWriter, *http.Request) { p.signal(syscall.SIGINT) })
	e.on("DeleteNatGateway", func(http.ResponseWriter, *http.Request) {
		p.signal(syscall.SIGINT)
		p.signal(syscall.SIGHUP)
	})
	p.expect(1, "FAILED: interrupted", "Removed everything")
	e.expectOnlyBystanders()
}

// The command is killed while AWS creates a resource, and the removal begins before Terraform has ended.
func TestEmulatedKill(t *testing.T) {
	e := newEmulator(t)
	released := make(chan struct{})
	release := sync.OnceFunc(func() { close(released) })
	defer release()
	p := e.prove(account)
	e.on("CreateNatGateway", func(http.ResponseWriter, *http.Request) {
		p.signal(syscall.SIGKILL)
		<-released
	})
	p.expect(-1, "make prove-aws-remove")
	e.prove(account).expect(1, "run make prove-aws-remove first")

	e.on("GetCallerIdentity", func(w http.ResponseWriter, _ *http.Request) {
		answerXML(w, "GetCallerIdentity", "<Account>210987654321</Account>")
	})
	e.prove("", "-remove").expect(1, "the credentials are for account 210987654321")
	e.on("GetCallerIdentity", nil)

	removal := e.prove("", "-remove")
	awaitText(t, removal.log, "Terraform has not ended")
	release()
	removal.expect(0, "Removed everything")
	e.expectOnlyBystanders()
}
