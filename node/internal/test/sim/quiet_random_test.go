package sim

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// quietKeys is the keys of one pipeline of playQuiet.
const quietKeys = 6

// chooseQuiet returns a random noreply command, and applies it to the model. Many of them change nothing.
func chooseQuiet(r *rng, key, value string, model map[string]string) string {
	old, found := model[key]
	verb := []string{"delete", "delete", "add", "add", "append", "append", "replace", "set"}[r.intn(8)]
	switch {
	case verb == "delete":
		delete(model, key)
		return "delete " + key + " noreply\r\n"
	case verb == "set", verb == "add" && !found, verb == "replace" && found:
		model[key] = value
	case verb == "append" && found:
		model[key] = old + value
	}
	return quiet(verb, key, value)
}

// disturbBatch chooses a fault for the next batch.
func (q *quietCluster) disturbBatch(r *rng) {
	short, long := r.between(300*time.Millisecond, time.Second), r.between(2*time.Second, 6*time.Second)
	q.inNextBatch([]func(){
		func() { q.pause(short) },
		func() { q.pause(long) },
		func() { q.isolate(short) },
		func() { q.isolate(long) },
		func() { q.net.hold(2, long) },
	}[r.intn(5)])
}

// playQuiet sends random quiet pipelines over full links, with a fault in the first batch of each, while another
// client reads. The client hears of no failure, so each key must end as if its commands had run once and in order.
func playQuiet(seed uint64) (outOfOrder uint64, err error) {
	q := newQuietCluster(seed, func(cfg *Config) { cfg.Faults = Faults{Duplicate: 3, Full: 10} })
	defer q.end()
	r, model := rng{seed: mix(seed, 111)}, map[string]string{}
	var keys []string
	for round := range 4 {
		for i := range quietKeys {
			keys = append(keys, fmt.Sprint("k", round, ".", i))
		}
		own := keys[round*quietKeys:]
		var commands strings.Builder
		for i := range 24 {
			value := fmt.Sprint(i, ",", strings.Repeat("_", []int{0, 0, 0, 0, 0, 0, 9 << 10, 70 << 10}[r.intn(8)]))
			commands.WriteString(chooseQuiet(&r, own[r.intn(quietKeys)], value, model))
		}
		var done atomic.Bool
		var reader sync.WaitGroup
		reader.Go(func() {
			for i := 0; !done.Load(); i++ {
				time.Sleep(50 * time.Millisecond)
				q.read(1, own[i%quietKeys])
			}
		})
		q.disturbBatch(&r)
		q.pipeline(commands.String())
		done.Store(true)
		reader.Wait()
		time.Sleep(6 * time.Second) // the fault ends
	}
	outOfOrder = q.nodes[0].current().Coordinator.Counters().OutOfOrder.Load()
	for _, key := range keys {
		if got, ok := q.read(1, key); !ok || got != model[key] {
			short := strings.NewReplacer("_", "")
			return outOfOrder, fmt.Errorf("%s is %q, want %q", key, short.Replace(got), short.Replace(model[key]))
		}
	}
	return outOfOrder, nil
}

// TestSimQuietPipelines plays SEEDS/60 histories, and at least twenty, from SEED on.
func TestSimQuietPipelines(t *testing.T) {
	var finished uint64
	eachSeed(t, shareOfSeeds(60, 20), inBubble(func(seed uint64) error {
		outOfOrder, err := playQuiet(seed)
		finished += outOfOrder
		return err
	}))
	if finished == 0 && !replaying() {
		t.Error("no batch lost a hold")
	}
}
