package backupctl

import (
	"errors"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/node/console"
)

// addSilentPeer lists a node whose admin port is closed. Gossip reports it alive in that many status replies.
func (f *fixture) addSilentPeer(partitions, aliveReplies int) (addr string) {
	server := httptest.NewServer(nil)
	server.Close()
	addr = server.Listener.Addr().String()
	f.peers = func() []console.Node {
		aliveReplies--
		return []console.Node{{ID: "n2", Alive: aliveReplies >= 0, Partitions: partitions, AdminAddr: addr}}
	}
	return addr
}

func TestSealWaitsUntilAKilledNodeIsReportedDead(t *testing.T) {
	t.Parallel()
	f := newFixture(t, nil)
	f.addSilentPeer(0, 2)
	f.takeRequestedSnapshots()
	if _, err := f.ctl.Seal(t.Context(), SealOptions{Confirm: "kai", Wait: time.Minute}); err != nil || !f.sealed() {
		t.Errorf("not sealed: %v", err)
	}
}

func TestSealCountsAKilledNodeAgainstTheQuorum(t *testing.T) {
	t.Parallel()
	f := newFixture(t, nil)
	f.addSilentPeer(1, 2)
	_, err := f.ctl.Seal(t.Context(), SealOptions{Confirm: "kai", Wait: time.Minute})
	if err == nil || !strings.Contains(err.Error(), "too many nodes are down") || f.sealed() {
		t.Errorf("got %v, want a refusal for lack of a quorum", err)
	}
}

func TestSealRefusesALiveNodeThatItCannotReach(t *testing.T) {
	t.Parallel()
	f := newFixture(t, nil)
	f.addSilentPeer(0, 1000)
	_, err := f.ctl.Seal(t.Context(), SealOptions{Confirm: "kai", Wait: time.Second})
	if state, _ := f.observed(); !errors.Is(err, console.ErrUnreachable) || state != console.SealOpen || f.sealed() {
		t.Errorf("%v; the node is %s", err, state)
	}
}

func TestUnsealReportsAKilledNodeAsDown(t *testing.T) {
	t.Parallel()
	f := newFixture(t, nil)
	f.sealing.State = console.SealSet
	addr := f.addSilentPeer(1, 1)
	result, err := f.ctl.Unseal(t.Context())
	state, _ := f.observed()
	if err != nil || state != console.SealOpen || result.Opened != 1 || !slices.Equal(result.Down, []string{addr}) {
		t.Errorf("%+v, %v; the node is %s", result, err, state)
	}
}
