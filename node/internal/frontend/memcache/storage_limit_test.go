package memcache

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/frontend/users"
	"kai/node/record"
)

// atStorageLimit returns a server whose user cart is at its limit, with the four bytes 1000 in cart:1.
func atStorageLimit(t *testing.T) (*Server, *spy, *userFile) {
	s, store, file := limited(t, "storage 1MiB")
	asUser(t, s, "cart pw", setLine("cart:1", "1000"))
	u, _ := file.cart()
	u.Account.SetStored(1 << 20)
	return s, store, file
}

// liveBytes is the size of the live keys and values.
func (m *model) liveBytes() (bytes int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for key, r := range m.records {
		if r.Live(uint32(m.now().Unix())) {
			bytes += len(key) + len(r.Value)
		}
	}
	return bytes
}

func TestWhatAddsNothingWorksAtTheStorageLimit(t *testing.T) {
	commands := slices.Concat(textReads, textWrites, []string{
		"set K 0 0 1\r\nv", "append K 0 0 0\r\n", "incr cart:2 1", "set cart:2 0 -1 1\r\nv", "md K x",
		"add cart:2 0 30 1\r\n1", "add cart:memc.sess.key.lock.a1 0 0 1\r\n1",
		"mg cart:2 N30", "ms cart:2 1 ME T30\r\n1",
	})
	for _, command := range commands {
		if strings.Contains(command, "pend K 0 0 4") {
			continue
		}
		in := strings.ReplaceAll(command, "K", "cart:1") + "\r\nmg cart:1 v\r\nmg cart:2 v\r\n"
		synctest.Test(t, func(t *testing.T) {
			free, _, _ := limited(t)
			asUser(t, free, "cart pw", setLine("cart:1", "1000"))
			s, _, _ := atStorageLimit(t)
			if got, want := asUser(t, s, "cart pw", in), asUser(t, free, "cart pw", in); got != want {
				t.Errorf("%q: got %q, want %q", command, got, want)
			}
		})
	}
}

func TestGrowthIsRefusedAtTheStorageLimit(t *testing.T) {
	large := strings.Repeat("v", maxLockValue+1)
	for _, command := range []string{
		"set cart:1 0 0 5\r\nlarge", "replace cart:1 0 0 5\r\nlarge", "cas cart:1 0 0 5 1\r\nlarge",
		"ms cart:1 5 q\r\nlarge", "append cart:1 0 0 1\r\nv", "prepend cart:1 0 0 1\r\nv", "ms cart:2 1 MA N30\r\nv",
		"set cart:2 0 30 0\r\n", "add cart:2 0 0 1\r\nv", "add cart:2 0 86400 1\r\nv", "mg cart:2 N0", "ma cart:2 N0",
		fmt.Sprintf("add cart:lock.2 0 30 %d\r\n%s", len(large), large),
		"delete cart:1 noreply\r\nadd cart:1 0 0 5\r\nlarge",
	} {
		s, store, _ := atStorageLimit(t)
		before := store.liveBytes()
		got := asUser(t, s, "cart pw", command+"\r\nmn\r\n")
		if got != lineUserStorage+"MN\r\n" || store.liveBytes() > before {
			t.Errorf("%q: got %q, and the Store has %d bytes", command, got, store.liveBytes())
		}
	}
}

func TestStorageLimitInBinary(t *testing.T) {
	for opcode, command := range binaryCommands {
		if command.action != actionOperation {
			continue
		}
		s, store, _ := atStorageLimit(t)
		before := store.liveBytes()
		request := frame{opcode: byte(opcode), key: "cart:2", extras: string(make([]byte, command.extras))}
		if command.hasValue {
			request.value = "v"
		}
		got := parseFrames(t, playGuarded(s, requests(plain("\x00cart\x00pw"), request, frame{opcode: opNoop}), 1<<20))
		creates := command.hasValue || command.kind == record.Incr || command.kind == record.Decr
		if creates != (got[1].status == statusTemporary) || store.liveBytes() != before {
			t.Errorf("opcode %#x: got %+v, and the Store %q", opcode, got, store.groups)
		}
	}
}

func TestStorageLimitOfOneUser(t *testing.T) {
	s, _, file := atStorageLimit(t)
	if got := asUser(t, s, "cart pw", "set cart:2 0 0 4 noreply\r\nquit\r\nmg cart:2\r\n"); got != "EN\r\n" {
		t.Errorf("noreply: %q", got)
	}
	if got := asUser(t, s, "app s3cret: #x", setLine("cart:3", "v")); got != lineStored {
		t.Errorf("another user: %q", got)
	}
	for i, want := range []string{lineUserStorage, lineStored} {
		file.write(t, withLimits(fmt.Sprint("storage ", 1<<20+i)))
		if got := asUser(t, s, "cart pw", setLine("cart:2", "v")); got != want {
			t.Errorf("after the limit was raised by %d: %q", i, got)
		}
	}
	if _, u := file.cart(); len(u.Refusals) != 1 || u.Refusals[0].Cause != "user_storage" || u.Refusals[0].Count != 2 {
		t.Errorf("%+v", u)
	}
}

func TestLocksAtTheStorageLimitAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _, _ := atStorageLimit(t)
		round := 0
		// takeLocks takes new locks, each followed by a command, and returns how many it got.
		takeLocks := func(n int, then string) int {
			var in strings.Builder
			for i := range n {
				fmt.Fprintf(&in, "add cart:%d.%d 0 1 1\r\n1\r\n"+then+"\r\n", round, i, round, i)
			}
			round++
			defer time.Sleep(time.Minute)
			return strings.Count(asUser(t, s, "cart pw", in.String()), lineStored)
		}
		for _, then := range []string{"delete cart:%d.%d", "mg cart:%d.%d", "touch cart:%d.%d 0"} {
			if got := takeLocks(users.MaxLocks+10, then); got != users.MaxLocks {
				t.Errorf("%q: got %d locks", then, got)
			}
		}
		if got := takeLocks(10, "mg cart:%d.%d"); got != 0 {
			t.Errorf("got %d locks beside those that were made permanent", got)
		}
	})
}

func TestStorageLimitWithoutAQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, store, _ := atStorageLimit(t)
		reads, until := 0, time.Now().Add(time.Second)
		store.fail = func(*record.Op) (record.Result, bool) {
			reads++
			return record.NoQuorum.Result(), time.Now().Before(until)
		}
		got := asUser(t, s, "cart pw", strings.Repeat(setLine("cart:1", "v"), 3))
		if got != strings.Repeat(lineUnmeasured, 3) || reads != 1 {
			t.Errorf("got %q after %d reads", got, reads)
		}
		if got := asUser(t, s, "cart pw", "set cart:1 0 0 1 noreply\r\nq\r\nmg cart:1 v\r\n"); got != "VA 1\r\nq\r\n" {
			t.Errorf("noreply: %q", got)
		}
	})
}
