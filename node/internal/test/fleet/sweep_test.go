package fleet

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"gocloud.dev/gcerrors"

	"kai/backup"
	"kai/node/internal/bucket/lost"
	"kai/node/internal/cli/backupctl"
	"kai/node/internal/test/fleet/simbucket"
	"kai/node/internal/test/simtest"
)

// A sweep runs a scenario once to learn its bucket requests, and then again for each request and each way to fail it.

const (
	// attempts is how often package backup tries a request. A fault lasts that long, so that its caller gets the error.
	attempts = 6
	// outageTime is how long an outage fails every request.
	outageTime = 10 * time.Second
	// pollsFailed is how many repetitions of one request are failed, apart from the last. Nodes poll for minutes.
	pollsFailed = 3
)

var (
	errWrongData = errors.New("wrong data")
	errUnclear   = errors.New("the error does not say that the bucket has failed")
)

// A scenario returns nil if it ends with the right data, whatever the injector does.
type scenario struct {
	name string
	run  func(t *testing.T, in *injector) error
	// varies is true if the names of objects differ between runs, and requests are repeated while time passes.
	varies bool
	// stride selects the trials that run without LARGE=1.
	stride int
}

// site identifies the requests that one place in the code makes for one object.
type site struct {
	simbucket.Request
	callers string
}

// A trial fails the nth request of a site. With outage, all other requests then fail too.
type trial struct {
	site
	nth    int
	fault  simbucket.Fault
	outage bool
}

func (t trial) String() string {
	text := fmt.Sprintf("%s %s #%d %s", t.Op, t.Key, t.nth, t.fault)
	if t.outage {
		text += ", then an outage"
	}
	return text
}

// injector counts the requests of one run, and carries out its trial.
type injector struct {
	trial
	varies bool

	mu     sync.Mutex
	counts map[site]int
	hit    simbucket.Request
	began  time.Time // of the fault; zero before
	left   int       // attempts to fail
}

// generated matches the parts of a name that are times, IDs or checksums.
var generated = regexp.MustCompile(`[0-9a-zA-Z]*[0-9][0-9a-zA-Z]*|\b[a-f]{2}\b`)

// callers names the innermost functions of Kai that have led to the current request.
func callers() string {
	var counters [40]uintptr
	var names []string
	frames := runtime.CallersFrames(counters[:runtime.Callers(1, counters[:])])
	for frame, more := frames.Next(); more; frame, more = frames.Next() {
		if strings.HasPrefix(frame.Function, "kai/") && !strings.Contains(frame.Function, "/fleet") {
			function := frame.Function[strings.LastIndexByte(frame.Function, '/')+1:]
			names = append(names, fmt.Sprint(function, ":", frame.Line))
		}
	}
	return strings.Join(names, " ")
}

func (in *injector) choose(r simbucket.Request) simbucket.Fault {
	in.mu.Lock()
	defer in.mu.Unlock()
	switch {
	case in.began.IsZero():
		return in.count(r)
	case in.outage && time.Since(in.began) < outageTime:
		return simbucket.Dropped
	case !in.outage && in.left > 0 && r == in.hit:
		in.left--
		return in.fault
	}
	return simbucket.None
}

// count returns the trial's fault if r is its request.
func (in *injector) count(r simbucket.Request) simbucket.Fault {
	s := site{Request: r}
	if in.varies {
		s.Key = generated.ReplaceAllString(r.Key, "*")
	}
	if in.fault != simbucket.None && s.Request != in.Request {
		return simbucket.None
	}
	if in.counts == nil {
		in.counts = map[site]int{}
	}
	s.callers = callers()
	in.counts[s]++
	if s != in.site || in.counts[s] != in.nth {
		return simbucket.None
	}
	in.hit, in.began, in.left = r, time.Now(), attempts-1
	if in.fault == simbucket.NoBucket || in.fault == simbucket.Repeated { // answers, which are not retried
		in.left = 0
	}
	return in.fault
}

// trials returns every way to fail each request that the injector has counted.
func (in *injector) trials() (all []trial) {
	sites := slices.SortedFunc(maps.Keys(in.counts), func(a, b site) int {
		return cmp.Or(cmp.Compare(a.callers, b.callers), cmp.Compare(a.Key, b.Key))
	})
	for _, s := range sites {
		for nth := 1; nth <= in.counts[s]; nth++ {
			if in.varies && nth > pollsFailed && nth < in.counts[s] {
				continue
			}
			for _, fault := range simbucket.FaultsOf(s.Request) {
				all = append(all, trial{s, nth, fault, false})
				if fault == simbucket.Dropped || fault == simbucket.Repeated {
					all = append(all, trial{s, nth, fault, true})
				}
			}
		}
	}
	return all
}

// checkClear fails unless err is nil, or names the fault and blames neither the data, the operator nor another writer.
func (in *injector) checkClear(err error) error {
	if err == nil {
		return nil
	}
	causes := []string{"the download ended after", "bytes instead of"} // of a short download
	if cause := in.fault.Err(); cause != nil {
		causes = []string{cause.Error()}
	}
	if in.outage {
		causes = append(causes, simbucket.Dropped.Err().Error())
	}
	named := slices.ContainsFunc(causes, func(cause string) bool { return strings.Contains(err.Error(), cause) })
	if !named || backup.IsDamage(err) || gcerrors.Code(err) == gcerrors.FailedPrecondition ||
		errors.As(err, new(*lost.DamagedError)) || errors.As(err, new(*backupctl.UsageError)) {
		return fmt.Errorf("%w: %w", errUnclear, err)
	}
	return nil
}

// twice runs a command, and after a clear error again without the fault. disarm ends the fault.
func (in *injector) twice(command func() error, disarm func()) error {
	err := command()
	if err == nil || errors.Is(err, errWrongData) {
		return err
	}
	if err := in.checkClear(err); err != nil {
		return err
	}
	disarm()
	if again := command(); again != nil {
		return fmt.Errorf("the second run failed: %w; the first: %w", again, err)
	}
	return nil
}

// trials runs the scenario without a fault.
func (s scenario) trials(t *testing.T) []trial {
	t.Helper()
	in := &injector{varies: s.varies}
	if err := s.run(t, in); err != nil {
		t.Fatalf("without a fault: %v", err)
	}
	return in.trials()
}

func (s scenario) sweep(t *testing.T) {
	trials, stride := s.trials(t), s.stride
	if setting(t, "LARGE", 0) != 0 {
		stride = 1
	}
	stride = int(setting(t, "STRIDE", uint64(stride)))
	tried, reached := 0, 0
	for i := 0; i < len(trials); i += stride {
		if !simtest.Mine(i / stride) {
			continue
		}
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			in := &injector{trial: trials[i], varies: s.varies}
			if err := s.run(t, in); err != nil {
				t.Errorf("%s: %v\nin %s", in.trial, err, in.callers)
			}
			tried++
			if !in.began.IsZero() {
				reached++
			} else if simtest.Replays() { // up to its fault, a trial repeats the run that has recorded the request
				t.Errorf("%s: the request was not made\nin %s", in.trial, in.callers)
			}
		})
	}
	t.Logf("%d of %d trials ran, and %d of them reached their request", tried, len(trials), reached)
	if reached == 0 && tried > 0 {
		t.Error("no request was failed")
	}
}

func TestSweepOfBucketFaults(t *testing.T) {
	for _, s := range slices.Concat(commandScenarios(t), nodeScenarios()) {
		t.Run(s.name, s.sweep)
	}
}
