//go:build linux && (amd64 || arm64)

package advice

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/node/console"
	"kai/node/internal/cli/adminclient"
	"kai/node/internal/test/rig"
)

func TestMain(m *testing.M) { os.Exit(rig.Main(m)) }

// advice names a remedy by the ID of its finding and by words that only its text has. TestEveryRemedyIsFollowed reads
// the literals of this type from the tests' source.
type advice struct{ finding, words string }

// forgetting is how long doctor reports past failures and refusals, and a step of its sampler.
const forgetting = 5*time.Minute + 10*time.Second

// command prepares kai as it runs on the machine of the node that is asked, with that node's settings.
func (c *cluster) command(args ...string) *exec.Cmd {
	cmd := exec.Command(os.Getenv("KAI_E2E_BIN"), args...)
	cmd.Dir = c.Dir
	cmd.Env = slices.Concat(rig.Foreign(os.Environ()),
		[]string{"KAI_ADMIN_LISTEN=" + c.asked.Admin(), "KAI_LISTEN=" + c.asked.Client()}, c.asked.Env)
	return cmd
}

// kai runs a command line that must succeed, and returns its output.
func (c *cluster) kai(line string) string {
	c.T.Helper()
	out, err := c.command(strings.Fields(line)[1:]...).CombinedOutput()
	c.T.Logf("$ %s\n%s", line, out)
	c.Check(err)
	return string(out)
}

// printed returns the first quoted text of the advice that starts with prefix. fill has pairs of a placeholder and its
// value.
func (c *cluster) printed(prefix string, fill ...string) string {
	c.T.Helper()
	quoted := regexp.MustCompile("`(" + regexp.QuoteMeta(prefix) + "[^`]*)`").FindStringSubmatch(c.advised)
	if quoted == nil {
		c.T.Fatalf("the advice has no `%s`: %s", prefix, c.advised)
	}
	return strings.NewReplacer(fill...).Replace(quoted[1])
}

// run runs a command as doctor has printed it.
func (c *cluster) run(prefix string, fill ...string) string {
	c.T.Helper()
	return c.kai(c.printed(prefix, fill...))
}

func (c *cluster) doctor() (h console.Health, err error) {
	var messages bytes.Buffer
	cmd := c.command("doctor", "-o", "json")
	cmd.Stderr = &messages
	out, exit := cmd.Output() // the exit code is the verdict
	if json.Unmarshal(out, &h) != nil || h.Verdict == "" {
		return h, fmt.Errorf("kai doctor gives no verdict: %v: %s%s", exit, out, &messages)
	}
	return h, nil
}

// awaitHealth waits until the verdict satisfies ok. It polls the route that kai doctor reads, which is far cheaper than
// the command, and then runs the command.
func (c *cluster) awaitHealth(what string, ok func(console.Health) error) {
	c.T.Helper()
	environ := map[string]string{}
	for _, setting := range c.command().Env {
		name, value, _ := strings.Cut(setting, "=")
		environ[name] = value
	}
	client, err := adminclient.New("", environ, false)
	c.Check(err)
	c.await(what, func() error {
		ctx, cancel := context.WithTimeout(c.T.Context(), rig.Slow/2)
		defer cancel()
		h, err := client.Health(ctx)
		if err = cmp.Or(err, ok(h)); err != nil {
			return err
		}
		h, err = c.doctor()
		return cmp.Or(err, ok(h))
	})
}

// await is rig.Eventually with growing pauses, because many of its conditions take minutes.
func (c *cluster) await(what string, ok func() error) {
	c.T.Helper()
	for began := time.Now(); ; time.Sleep(300*time.Millisecond + time.Since(began)/30) {
		err := ok()
		if err == nil {
			return
		}
		if time.Since(began) > c.patience {
			c.T.Fatalf("%s: not within %v: %v", what, c.patience, err)
		}
	}
}

// expect waits until doctor gives all of the advice at once. It returns the finding of the first.
func (c *cluster) expect(all ...advice) (first console.Finding) {
	c.T.Helper()
	c.awaitHealth("kai doctor gives the advice", func(h console.Health) error {
		c.advised = ""
		for i, a := range all {
			at := slices.IndexFunc(h.Findings, func(f console.Finding) bool {
				return f.ID == a.finding && strings.Contains(f.Fix, a.words)
			})
			if at < 0 {
				return fmt.Errorf("%v is missing from %+v", a, h.Findings)
			}
			if i == 0 {
				first = h.Findings[at]
			}
			c.advised += h.Findings[at].Fix + "\n"
		}
		return nil
	})
	c.T.Logf("%s %v\n%s", first.Summary, first.Details, c.advised)
	c.pending = append(c.pending, all...)
	return first
}

// resolved waits until the expected findings have gone from a healthy cluster, and checks the data.
func (c *cluster) resolved() {
	c.T.Helper()
	c.awaitHealth("the findings go", func(h console.Health) error {
		stays := func(a advice) bool { return rig.FindingOf(h, a.finding).ID != "" }
		undecided := func(k console.Check) bool { return k.Result == console.CheckPending }
		if h.Verdict != console.Healthy || strings.Contains(h.Cause, "could not be fully checked") ||
			slices.ContainsFunc(c.pending, stays) || slices.ContainsFunc(h.Checks, undecided) {
			return fmt.Errorf("%s: %+v", h.Cause, h.Findings)
		}
		return nil
	})
	c.pending = nil
	c.intact()
}

// intact reads every key through every running node. An error is awaited, but a wrong value ends the test.
func (c *cluster) intact() {
	c.T.Helper()
	var keys []string
	for key := range c.data {
		keys = append(keys, key)
	}
	for _, n := range c.Live() {
		var got map[string]string
		c.await("node "+n.Name+" serves", func() (err error) {
			got, err = n.ReadBack(keys)
			return errors.Join(err, try(n, rig.Command{Verb: "set", Key: "probe", Value: "1"}, "STORED"))
		})
		for key, want := range c.data {
			if got[key] != want {
				c.T.Fatalf("through node %s, %s is %.30q instead of %.30q", n.Name, key, got[key], want)
			}
		}
	}
}

// try sends one command on a new connection.
func try(n *rig.Node, q rig.Command, want string) error {
	cl, err := rig.Dial(n.Client())
	if err != nil {
		return err
	}
	defer cl.Close()
	if r, _ := cl.Do(q); r.Word != want {
		return fmt.Errorf("%s %s: %v", q.Verb, q.Key, r)
	}
	return nil
}
