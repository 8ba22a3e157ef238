package node

import (
	"context"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"kai/node/console"
	"kai/node/internal/storage/store"
	"kai/node/internal/test/storagetest"
	"kai/node/internal/test/testwait"
)

// cutOff makes a data directory as one is left when the power of its machine fails under KAI_DURABILITY=interval.
func cutOff(t *testing.T) (dir string) {
	dir = t.TempDir()
	s, err := storagetest.Open(store.Options{Dir: dir, Interval: true, BootID: "an earlier start of the machine"})
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- s.Run(context.Background()) }()
	s.Abort()
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	return dir
}

// TestPowerCutOfTheOnlyNode: it has lost its last writes, as KAI_DURABILITY=interval says, and nothing else.
func TestPowerCutOfTheOnlyNode(t *testing.T) {
	var all sync.WaitGroup
	defer all.Wait()
	addrs := bindAddrs(t, 4)
	stop := runNode(t, &all, addrs, map[string]string{"KAI_DATA_DIR": cutOff(t), "KAI_DURABILITY": "interval"})
	defer stop()
	for began := time.Now(); !stores(addrs[0]); time.Sleep(50 * time.Millisecond) {
		if time.Since(began) > time.Minute {
			t.Fatal("it does not serve")
		}
	}
}

// TestPowerCutOfOne: others know what it has forgotten, so it does not vote, and says what to do. Nobody can have it go on without.
func TestPowerCutOfOne(t *testing.T) {
	t.Parallel() // it mostly waits
	var all sync.WaitGroup
	defer all.Wait()
	addrs := bindAddrs(t, 12)
	for i, dir := range []string{t.TempDir(), t.TempDir(), cutOff(t)} {
		stop := runNode(t, &all, addrs[4*i:], map[string]string{
			"KAI_DATA_DIR": dir, "KAI_DURABILITY": "interval", "KAI_BOOTSTRAP_EXPECT": "3", "KAI_DISCOVERY": "static:" + addrs[1] + "," + addrs[5] + "," + addrs[9],
			"KAI_DRAIN_TIMEOUT": "0",
		})
		defer stop()
	}
	var st console.Status
	for began := time.Now(); !strings.Contains(strings.Join(st.Reasons, " "), "empty its data directory"); time.Sleep(50 * time.Millisecond) {
		if get(addrs[11], "status", &st); time.Since(began) > time.Minute {
			t.Fatalf("it says %q", st.Reasons)
		}
	}
	testwait.Until(t, "the other nodes serve", func() bool { return stores(addrs[0]) && stores(addrs[4]) })
	for began := time.Now(); ; time.Sleep(50 * time.Millisecond) {
		r, err := console.Client{Addr: addrs[11]}.Recover(t.Context(), "kai")
		if err != nil && strings.Contains(err.Error(), "must not rejoin them") {
			break
		}
		if err == nil || time.Since(began) > time.Minute {
			t.Fatalf("%+v, %v", r, err)
		}
	}
}

// TestPowerCutOfAll: nobody can tell what was forgotten, and a person may have all go on without.
func TestPowerCutOfAll(t *testing.T) {
	t.Parallel()                                      // it mostly waits
	dirs := []string{cutOff(t), cutOff(t), cutOff(t)} // of three nodes two would be a quorum if they voted
	start := func() (addrs []string, stop func()) {
		addrs = bindAddrs(t, 12) // others may have taken those of the last start
		var all sync.WaitGroup
		var stops []func()
		for i, dir := range dirs {
			stops = append(stops, runNode(t, &all, addrs[4*i:], map[string]string{
				"KAI_DATA_DIR": dir, "KAI_DURABILITY": "interval", "KAI_BOOTSTRAP_EXPECT": "3", "KAI_DISCOVERY": "static:" + addrs[1] + "," + addrs[5] + "," + addrs[9],
				"KAI_DRAIN_TIMEOUT": "0",
			}))
		}
		return addrs, func() {
			for _, stop := range stops {
				stop()
			}
			all.Wait()
		}
	}
	addrs, stop := start()
	for i := range dirs {
		client := console.Client{Addr: addrs[4*i+3]}
		for began := time.Now(); ; time.Sleep(50 * time.Millisecond) {
			r, err := client.Recover(t.Context(), "kai")
			if err == nil && r.Restart {
				break
			}
			if time.Since(began) > time.Minute {
				t.Fatalf("%+v, %v", r, err)
			}
		}
	}
	// They do not leave any more: who is restarted first would have others take what the last ones hold, before those can say what they have.
	for began, leave := time.Now(), true; leave; time.Sleep(50 * time.Millisecond) {
		var st console.Status
		if leave = !get(addrs[3], "status", &st) || slices.ContainsFunc(st.Nodes, func(n console.Node) bool { return n.Draining }); leave && time.Since(began) > 20*time.Second {
			t.Errorf("they leave: %+v", st.Nodes)
			break
		}
	}
	stop()
	addrs, stop = start()
	defer stop()
	for began := time.Now(); !stores(addrs[0]) || !stores(addrs[4]) || !stores(addrs[8]); time.Sleep(50 * time.Millisecond) {
		if time.Since(began) > time.Minute {
			t.Fatal("they do not serve")
		}
	}
}

// TestFailedStartForgetsNothing: a node whose port is taken has written nothing, nor has one that does not come to listen. When its machine is started again, as people have it do then,
// it votes.
func TestFailedStartForgetsNothing(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	for what, hinder := range map[string]func(dir string) error{
		"port taken":    func(string) error { return nil },
		"identity lost": func(dir string) error { return os.WriteFile(filepath.Join(dir, "founding.json"), []byte("{}"), 0o600) },
	} {
		dir := t.TempDir()
		if err := hinder(dir); err != nil {
			t.Fatal(err)
		}
		cfg, err := Load(map[string]string{"KAI_DATA_DIR": dir, "KAI_DURABILITY": "interval", "KAI_LISTEN": taken.Addr().String()})
		if err != nil {
			t.Fatal(err)
		}
		if err := Run(t.Context(), cfg, Options{Logger: slog.New(slog.DiscardHandler)}); err == nil {
			t.Fatalf("%s: it runs", what)
		}
		s, err := storagetest.Open(store.Options{Dir: dir, Interval: true, BootID: "a later start of the machine"})
		if err != nil {
			t.Fatal(err)
		}
		if s.Amnesia() {
			t.Errorf("%s: it does not vote", what)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
