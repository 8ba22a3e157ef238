//go:build linux && (amd64 || arm64)

package trials

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

const (
	// trialPlanVariable makes a test play one plan, and leave its files in TMPDIR.
	trialPlanVariable = "KAI_E2E_TRIAL"
	resultFile        = "result.json"
	// trialLimit ends a trial that hangs.
	trialLimit = 20 * time.Minute
	// ruleHarness is broken by a trial that ends without a result.
	ruleHarness rule = "the trial itself works"
)

// trialRunner plays plans, each in a process with network and mount namespaces of its own.
type trialRunner struct {
	t     *testing.T
	dir   string // has a directory for each trial that has failed
	build string // identifies the binary
	began time.Time
	env   []string // for the trials and their nodes

	mu      sync.Mutex
	results []trialResult
}

// newTrialRunner returns nil in the process of a trial, after it has played that trial.
func newTrialRunner(t *testing.T) *trialRunner {
	rig.Wanted(t)
	if text := os.Getenv(trialPlanVariable); text != "" {
		p, err := parsePlan(text)
		if err != nil {
			t.Fatal(err)
		}
		t.TempDir() // its removal, with the objects of S3, follows the next function
		t.Cleanup(func() { _ = exec.Command("sh", "-c", `cp -al "$TMPDIR"/Test* "$TMPDIR/servers"`).Run() })
		playTrial(t, p, os.TempDir())
		return nil
	}
	rig.NeedsRoot(t, "make network namespaces")
	rig.NeedsTool(t, "ip", "iproute2")
	dir, err := filepath.Abs("../../bin/trials")
	binary, readErr := os.ReadFile(os.Getenv("KAI_E2E_BIN"))
	if err = errors.Join(err, readErr, os.MkdirAll(filepath.Join(dir, "logs"), 0o755)); err != nil {
		t.Fatal(err)
	}
	return &trialRunner{t: t, dir: dir, build: fmt.Sprintf("%.6x", sha256.Sum256(binary)), began: time.Now()}
}

// play returns the result of a plan, and the directory with its files. Of a trial without findings, it keeps only the
// log.
func (r *trialRunner) play(p plan) (result trialResult, dir string) {
	began := time.Now()
	dir, err := os.MkdirTemp(r.dir, fmt.Sprint(p.seed, "-"))
	if err == nil {
		result, err = r.playIn(dir, p)
	}
	if err != nil {
		result = trialResult{Plan: p.String(), Findings: []finding{{Rule: ruleHarness, Text: err.Error(), Count: 1}}}
	}
	result.Build, result.Seconds = r.build, time.Since(began).Seconds()
	if len(result.Findings)+len(result.Excused) == 0 { // what fails here only costs a log, or some space
		_ = os.Rename(filepath.Join(dir, "trial.log"), filepath.Join(r.dir, "logs", filepath.Base(dir)+".log"))
		_ = os.RemoveAll(dir)
	}
	return result, dir
}

func (r *trialRunner) playIn(dir string, p plan) (result trialResult, err error) {
	self, err := os.Executable()
	if err != nil {
		return result, err
	}
	log, err := os.Create(filepath.Join(dir, "trial.log"))
	if err != nil {
		return result, err
	}
	defer func() { _ = log.Close() }()
	test, _, _ := strings.Cut(r.t.Name(), "/")
	cmd := exec.Command(self, "-test.run=^"+test+"$", "-test.v", "-test.timeout="+trialLimit.String())
	cmd.Env = append(os.Environ(), trialPlanVariable+"="+p.String(), "TMPDIR="+dir, "KAI_E2E_KEEP=1")
	cmd.Env = append(cmd.Env, r.env...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWNET, Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL,
	}
	runtime.LockOSThread() // the signal is sent when the thread that has started the process ends
	defer runtime.UnlockOSThread()
	exit := cmd.Run() // the harness also fails for a crash that the judge allows
	text, err := os.ReadFile(filepath.Join(dir, resultFile))
	if err == nil {
		return result, json.Unmarshal(text, &result)
	}
	output := (&rig.Node{Log: log.Name()}).Logged()
	if _, skipped, found := strings.Cut(output, "SKIPPED: "); found && exit == nil {
		return trialResult{Plan: p.String(), Doubt: strings.SplitN(skipped, "\n", 2)[0]}, nil
	}
	return result, fmt.Errorf("it has ended without a result (%v); see trial.log", cmp.Or(exit, err))
}

// playAndReport plays a plan, prints its result, and adds that to the journal.
func (r *trialRunner) playAndReport(p plan) trialResult {
	result, dir := r.play(p)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.results = append(r.results, result)
	fmt.Printf("%7s %-12s %3.0f s  %v\n", time.Since(r.began).Round(time.Second), result.outcome(), result.Seconds, p)
	for _, f := range result.Findings {
		fmt.Printf("        broken: %s (%d times)\n          %.700s\n", f.Rule, f.Count, f.Text)
	}
	if len(result.Findings) > 0 {
		fmt.Printf("        files: %s\n        again: %s\n", dir, repeatCommand(p))
		r.t.Fail()
	} else if result.outcome() != "passed" {
		fmt.Printf("        %s\n", cmp.Or(result.Doubt, result.Slow))
	}
	for _, f := range result.Excused {
		fmt.Printf("        excused: %s: %.300s\n        files: %s\n", f.Rule, f.Text, dir)
	}
	if err := appendToJournal(r.dir, result); err != nil {
		r.t.Error(err)
	}
	return result
}

func (r trialResult) outcome() string {
	switch {
	case len(r.Findings) > 0:
		return "FAILED"
	case r.Doubt != "" || r.Slow != "":
		return "inconclusive"
	}
	return "passed"
}

func (r trialResult) breaks(broken rule) bool {
	return slices.ContainsFunc(r.Findings, func(f finding) bool { return f.Rule == broken })
}

func repeatCommand(p plan) string {
	command := fmt.Sprintf("make trials PLAN='%v'", p)
	if binary := os.Getenv("TRIALS_KAI"); binary != "" {
		command += " KAI=" + binary
	}
	return command
}

// TestTrials is make trials. See "Trials" in .ci/DESIGN.md for its settings.
func TestTrials(t *testing.T) {
	if os.Getenv("TRIALS_JOBS") == "" {
		t.Skip("SKIPPED: make trials runs this test")
	}
	r := newTrialRunner(t)
	if r == nil {
		return
	}
	jobs, first := trialSetting(t, "JOBS", strconv.Atoi), trialSetting(t, "SEED", strconv.Atoi)
	duration, reduceFor := trialSetting(t, "FOR", time.ParseDuration), trialSetting(t, "REDUCE", time.ParseDuration)
	next := uint64(first)
	draw := func(int) (plan, bool) {
		p := trialSetting(t, "WITH", func(conditions string) (plan, error) { return drawPlanWith(next, conditions) })
		next = p.seed + 1
		return p, time.Since(r.began) < duration
	}
	if os.Getenv("TRIALS_PLAN") != "" {
		p := trialSetting(t, "PLAN", parsePlan)
		draw = func(n int) (plan, bool) { return p, n == 0 || time.Since(r.began) < duration }
	}
	fmt.Printf("trials of build %s, %d at a time, for %v\n", r.build, jobs, duration)
	slots := make(chan struct{}, jobs)
	var running sync.WaitGroup
	for n := 0; ; n++ {
		slots <- struct{}{}
		p, due := draw(n)
		if !due {
			break
		}
		running.Go(func() {
			r.playAndReport(p)
			<-slots
		})
	}
	running.Wait()
	r.summarize()
	ctx, cancel := context.WithTimeout(t.Context(), reduceFor)
	defer cancel()
	r.reduceFailures(ctx, jobs)
	if !slices.ContainsFunc(r.results, func(r trialResult) bool { return r.outcome() != "inconclusive" }) {
		t.Error("every trial was inconclusive")
	}
}

// TestTrialSample plays fixed plans.
func TestTrialSample(t *testing.T) {
	r := newTrialRunner(t)
	if r == nil {
		return
	}
	rig.NeedsTool(t, "nft", "nftables")
	t.Setenv("KAI_E2E_SECONDS", "15")
	var running sync.WaitGroup
	for _, text := range []string{
		"1 nodes=3 expiry contention pipelines kill terminate pause",
		"2 nodes=3 interval-durability nearest contention cut-links lossy-links",
		"3 expiry bucket=s3 continuous=1s key hibernate ephemeral sleep " +
			"sessions impatient pool terminate failing-bucket",
		"4 nodes=3 traces bucket=dir continuous=1s scripts wrong-clock lose-all",
		"3 nodes=3 small-disks full-disks=add-nodes then-kill",
	} {
		p, err := parsePlan(text)
		if err != nil {
			t.Fatal(err)
		}
		running.Go(func() { r.requirePass(t, p) })
	}
	running.Wait()
}

// requirePass plays a plan, and excuses nothing: each rule must hold however slow the machine is, and each fault and
// operation must have taken place.
func (r *trialRunner) requirePass(t *testing.T, p plan) {
	result, dir := r.play(p)
	t.Logf("%v: %d reads in %.0f s", p, result.Reads, result.Seconds)
	for _, f := range slices.Concat(result.Findings, result.Excused) {
		t.Errorf("%s: %s\nfiles: %s\nagain: %s", f.Rule, f.Text, dir, repeatCommand(p))
	}
	planned := p.ofKind(faultOption, operationOption, secondFaultOption)
	if result.Doubt != "" || len(result.Played) < len(planned) {
		t.Errorf("%v is incomplete: it has played %v; %s", p, result.Played, result.Doubt)
	}
}

func trialSetting[T any](t *testing.T, name string, parse func(string) (T, error)) T {
	value, err := parse(os.Getenv("TRIALS_" + name))
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return value
}
