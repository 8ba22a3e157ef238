package datactl

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"kai/node/internal/cli/moveplan"
	"kai/node/record"
)

// switchedMove is a move whose clock advances by a minute with each write.
type switchedMove struct {
	*fakeMove
	now time.Time
}

func newSwitchedMove(t *testing.T) *switchedMove {
	f := &switchedMove{newFakeMove(t, moveplan.Switched, nil), time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)}
	f.options.Proxy = nil
	f.source.before = func(words []string) string {
		if words[0] != "stats" {
			return ""
		}
		f.source.mu.Lock()
		defer f.source.mu.Unlock()
		return fmt.Sprintf("%sSTAT evictions %d\r\nEND\r\n", memcachedStats, f.source.evictions)
	}
	f.play("proxy b")
	return f
}

// play applies steps such as "proxy a, evict a".
func (f *switchedMove) play(steps string) *switchedMove {
	for step := range strings.SplitSeq(steps, ", ") {
		f.now = f.now.Add(time.Minute)
		f.kai.tokens = int(record.NewStamp(record.Ticks(f.now), 0))
		it := fakeItem{value: fmt.Sprint(f.now.Unix()), ttl: -1}
		switch verb, key, _ := strings.Cut(step, " "); verb {
		case "proxy":
			f.kai.put(key, it)
			f.source.put(key, it)
			f.source.put(moveplan.MarkKey, fakeItem{flags: int(f.now.Unix()), ttl: -1})
		case "kai":
			f.kai.put(key, it)
		case "kai-delete":
			f.kai.remove(key)
		case "memcached":
			f.source.put(key, it)
		case "memcached-delete":
			f.source.remove(key)
		case "evict":
			f.source.remove(key)
			f.source.evictions++
		case "restart":
			clear(f.source.items)
		default:
			f.t.Fatalf("unknown step %q", step)
		}
	}
	return f
}

func (f *fakeMove) open() *Move {
	m, err := f.to.OpenMove(f.t.Context())
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(m.Close)
	return m
}

// back tries to go back, which must be refused for the given keys, or succeed if there are none.
func (f *fakeMove) back(want string) error {
	found := ""
	f.options.Found = func(d Difference) error {
		found += string(d.Key)
		return nil
	}
	err := f.open().Back(f.t.Context(), f.options)
	stage, refused := f.open().State.Stage, want != ""
	if found != want || (err != nil) != refused || (stage == moveplan.Switched) != refused {
		return fmt.Errorf("the stage is %s, with the keys %q instead of %q: %v", stage, found, want, err)
	}
	return nil
}

func TestGoingBackUndoesNoWriteOfKai(t *testing.T) {
	t.Parallel()
	for steps, refusedFor := range map[string]string{
		"proxy a, proxy c":         "",
		"evict a, evict b":         "",
		"restart":                  "",
		"memcached a, memcached c": "",
		"memcached-delete a":       "",
		"kai a, proxy a":           "",

		"kai a":                            "a",
		"kai b, proxy c":                   "b",
		"kai-delete b":                     "b",
		"kai c, proxy a":                   "c",
		"kai c, proxy a, memcached d":      "c",
		"memcached c, memcached-delete b":  "b", // it looks the same
		"evict a, kai c":                   "c",
		"memcached a, kai a":               "a",
		"memcached a, kai b":               "b",
		"memcached a, proxy b":             "a", // nothing shows which side is newer
		"kai a, evict " + moveplan.MarkKey: "a",
	} {
		t.Run(steps, func(t *testing.T) {
			t.Parallel()
			f := newSwitchedMove(t).play(steps)
			f.options.MaxExtraPercent = 100
			if err := f.back(refusedFor); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestEvictionDuringAComparisonIsNoBypass(t *testing.T) {
	t.Parallel()
	for name, step := range map[string]func(*fakeMove) error{
		"finish": func(f *fakeMove) error { return f.open().Finish(t.Context(), f.options, false) },
		"switch": func(f *fakeMove) error { return f.open().Switch(t.Context(), f.options) },
		"back":   func(f *fakeMove) error { return f.back("") },
		"compare": func(f *fakeMove) error {
			_, err := f.to.Compare(t.Context(), []Server{f.from}, f.options)
			return err
		},
	} {
		f := newSwitchedMove(t)
		f.options.MaxExtraPercent = 100
		f.options.Found = func(d Difference) error { return fmt.Errorf("%s is %s", d.Key, d.Kind) }
		f.source.before = func(words []string) string {
			if words[0] == "mg" {
				f.source.remove("a")
			}
			return ""
		}
		if err := step(f.fakeMove); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestAHotKeyDoesNotPreventGoingBack(t *testing.T) {
	t.Parallel()
	f, writes := newSwitchedMove(t), 10
	f.kai.before = func(words []string) string {
		if words[0] == "mg" && words[1] == "a" { // memcached is always three writes behind
			writes++
			f.kai.put("a", fakeItem{value: fmt.Sprint(writes), ttl: -1})
			f.source.put("a", fakeItem{value: fmt.Sprint(writes - 3), ttl: -1})
		}
		return ""
	}
	if err := f.back(""); err != nil {
		t.Error(err)
	}
}

func TestARefusedFinishDoesNotAdviseGoingBack(t *testing.T) {
	t.Parallel()
	f := newSwitchedMove(t).play("kai a")
	if err := f.open().Finish(t.Context(), f.options, false); err == nil || strings.Contains(err.Error(), "move back") {
		t.Errorf("got %v", err)
	}
}
