//go:build linux && (amd64 || arm64)

package trials

import (
	"bytes"
	"cmp"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"kai/node/internal/test/judge"
	"kai/node/internal/test/rig"
)

// someMembers returns one member, and at times several or all.
func (tr *trial) someMembers(t *turn) []*member {
	members := tr.present()
	t.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
	return members[:oneOf(t, 1, 1, 1, 1+t.IntN(len(members)), len(members))]
}

func (tr *trial) killSome(t *turn)      { tr.restart(t, syscall.SIGKILL, tr.someMembers(t)) }
func (tr *trial) terminateSome(t *turn) { tr.restart(t, syscall.SIGTERM, tr.someMembers(t)) }

// restart ends members and starts them again. It may cut their stop short, and interrupt their next starts too.
func (tr *trial) restart(t *turn, s syscall.Signal, members []*member) {
	for {
		for _, m := range members {
			tr.signal(s, m)
			time.Sleep(oneOf(t, 0, 0, t.upTo(time.Second)))
		}
		if s == syscall.SIGTERM && t.chance(.15) {
			time.Sleep(t.upTo(2 * time.Second))
			tr.signal(oneOf(t, syscall.SIGTERM, syscall.SIGKILL), members...)
		}
		tr.awaitExits(members...)
		if tr.plan.has("ephemeral") && tr.hibernated() {
			tr.deleteDisks(oneOf(t, members, members, tr.someMembers(t))...)
		}
		time.Sleep(t.upTo(15 * time.Second))
		if t.chance(.5) { // the check takes time, and some restarts must be quick
			tr.requireService()
		}
		tr.start(members...)
		if t.chance(.65) {
			tr.secondFault("restart", 3*time.Second)
			return
		}
		func() {
			defer tr.attend()()
			rig.Within(time.Second, func() bool { running, _ := members[0].runs(); return running })
			time.Sleep(t.upTo(2 * time.Second))
		}()
	}
}

// pauseSome stops members for a while, or many times for a moment.
func (tr *trial) pauseSome(t *turn) {
	defer tr.disturb(tr.now())
	members, pauses := tr.someMembers(t), []time.Duration{t.between(100*time.Millisecond, 12*time.Second)}
	if t.chance(.4) {
		pauses = slices.Repeat([]time.Duration{t.between(20*time.Millisecond, 200*time.Millisecond)}, 20)
	}
	for _, pause := range pauses {
		tr.whilePaused(members, func() {
			time.Sleep(pause)
			if pause > 5*time.Second {
				tr.requireService()
			}
		})
		if len(pauses) > 1 {
			time.Sleep(pause)
			members = tr.someMembers(t)
		}
	}
	tr.logf("%d pauses of %v have ended", len(pauses), pauses[0])
}

func (tr *trial) whilePaused(members []*member, do func()) {
	tr.paused = members
	for _, m := range members {
		m.locked(m.Pause) // a launch holds that lock until the interceptor's wrapper has answered, so it must end first
		defer m.Resume()
	}
	do()
	tr.paused = nil
}

// expendable returns a member whose disk may be lost or damaged in a whole cluster.
func (tr *trial) expendable(t *turn) *member {
	tr.settle()
	return cmp.Or(tr.damaged, oneOf(t, tr.present()...))
}

// loseDisk replaces a member by an empty node. At times the old disk returns at another address, before or after its
// partitions move. The newcomer stays meanwhile, because it may already hold replicas in the place of a running member.
func (tr *trial) loseDisk(t *turn) {
	m := tr.expendable(t)
	time.Sleep(t.upTo(4 * time.Second))
	tr.stop(syscall.SIGKILL, m)
	disk := tr.takeDisk(m)
	tr.start(m)
	if t.chance(.5) {
		tr.must(os.RemoveAll(disk))
		tr.settle() // exit codes say nothing about a disk that is gone
		return
	}
	time.Sleep(t.between(0, 20*time.Second))
	tr.returnDisk(tr.spare, disk)
	if tr.spare.faulty.Store(m.faulty.Load()); tr.damaged == m {
		tr.damaged = tr.spare
	}
	tr.setMembers(append(tr.present(), tr.spare))
	tr.start(tr.spare)
	tr.shrink(t)
}

// loseNode loses a member with its disk. An empty node starts at another address once the others have noticed.
func (tr *trial) loseNode(t *turn) {
	m, replacement := tr.expendable(t), tr.spare
	status, err := m.Status()
	t.void = err != nil
	if t.void {
		return
	}
	tr.stop(syscall.SIGKILL, m)
	tr.remove(t, m)
	tr.spare = m
	defer tr.calm()()
	tr.awaitDeath(status.NodeID)
	tr.join(replacement)
	tr.secondFault("replacement", tr.replaceAfter()/2)
	tr.awaitSettled(replacement)
	tr.settle()
}

func (tr *trial) replaceAfter() time.Duration {
	after, err := time.ParseDuration(tr.setting("KAI_REPLACE_AFTER"))
	tr.must(err)
	return after
}

// damageFile damages one of a member's files in one of the ways of the disk sweep.
func (tr *trial) damageFile(t *turn) {
	defer tr.attend()()
	m := tr.expendable(t)
	if tr.plan.meets("!nodes bucket") {
		tr.createSnapshot() // for replaceOnlyDisk
	}
	stop := oneOf(t, 0, syscall.SIGKILL, syscall.SIGTERM)
	if stop != 0 {
		tr.stop(stop, m)
	}
	byKind := map[string][]string{}
	_ = fs.WalkDir(os.DirFS(m.Data), ".", func(file string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() { // files come and go meanwhile
			byKind[rig.FileKind(file)] = append(byKind[rig.FileKind(file)], file)
		}
		return nil
	})
	defer tr.start(m)
	if t.void = len(byKind) == 0; t.void {
		return
	}
	kinds := slices.Sorted(maps.Keys(byKind))
	kind := oneOf(t, kinds...)
	if records := oneOf(t, "sst", "sst", "mem", "log", "blob", ""); byKind[records] != nil {
		kind = records
	}
	file := rig.DamagedFile{Path: filepath.Join(m.Data, oneOf(t, byKind[kind]...))}
	content, _ := os.ReadFile(file.Path)
	file.Content = bytes.TrimRight(content, "\x00")
	how := judge.Pick(t.Rand, "flipped", "flipped", "zeroed", "cut", "emptied", "removed")
	if len(file.Content) == 0 {
		how = "removed"
	}
	tr.damaged = m
	m.faulty.Store(true)
	struck := tr.now()
	err := rig.FileDamages[how](file)
	t.void = err != nil
	tr.logf("%s of node %s is %s (error: %v)", filepath.Base(file.Path), m.Name, how, err)
	if kind == "log" && !tr.plan.meets(redundant) {
		tr.announceLoss(struck-2*time.Second, struck-2*time.Second) // docs/troubleshooting.md: the last second
	}
	tr.start(m)
	tr.settle()
}

// armedFault makes some of a member's next system calls fail.
type armedFault struct {
	call  string
	file  string // a result of fileKind, or empty for any file
	errno syscall.Errno
	skip  int           // how many calls succeed first
	lasts time.Duration // after the first failure
	began time.Duration
}

// armedFaults are those that a member's calls have yet to meet, or that still last.
type armedFaults struct {
	mu    sync.Mutex
	armed []armedFault
}

func (f *armedFaults) change(edit func([]armedFault) []armedFault) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.armed = edit(f.armed)
}

// heldCalls returns the system calls that this trial fails. Holding all of them would slow the nodes down.
func (tr *trial) heldCalls() []string {
	names := []string{
		"write", "pwrite64", "io_submit", "fsync", "fdatasync", "msync", "ftruncate", "fallocate", "create", "openat",
		"renameat", "unlinkat", "mmap", "pread64",
	}
	tr.turnOf("calls").Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	return names[:4]
}

// failCalls arms faults, which wait for their calls. Naming a kind of file keeps frequent calls from taking them all.
func (tr *trial) failCalls(t *turn) {
	t.void = true // until answerCall fails one
	for range 3 {
		fault := armedFault{
			call: oneOf(t, tr.heldCalls()...), file: judge.Pick(t.Rand, "", "sst", "sst", "mem", "log", "blob",
				"MANIFEST"),
			errno: oneOf(t, syscall.EIO, syscall.ENOSPC), skip: t.IntN(oneOf(t, 1, 4, 30)),
			lasts: oneOf(t, 0, 0, 0, t.between(time.Second, 6*time.Second)),
		}
		oneOf(t, tr.present()...).failing.change(func(armed []armedFault) []armedFault { return append(armed, fault) })
	}
}

func (tr *trial) answerCall(m *member, call rig.DiskCall) (errno syscall.Errno) {
	m.failing.change(func(armed []armedFault) []armedFault {
		armed = slices.DeleteFunc(armed, func(f armedFault) bool { return f.began > 0 && tr.now() > f.began+f.lasts })
		for i := range armed {
			f := &armed[i]
			if f.call != call.Name || f.file != "" && f.file != rig.FileKind(call.File) {
				continue
			}
			if f.skip--; f.skip < 0 {
				errno = f.errno
			}
			if f.skip == -1 {
				f.began = tr.now()
				tr.logf("node %s: %s of %s fails (%v), for %v", m.Name, call.Name, call.File, errno, f.lasts)
			}
		}
		return armed
	})
	if errno != 0 {
		m.faulty.Store(true)
		tr.notePlayed("fail-calls")
	}
	return errno
}

// wrongClock steps the wall clock of some members, and back. They may restart in between.
func (tr *trial) wrongClock(t *turn) {
	members := tr.someMembers(t)
	offset := oneOf(t, 30*time.Second, 10*time.Minute, 8*time.Hour) * oneOf[time.Duration](t, 1, -1)
	if 2*len(members) >= len(tr.present()) {
		tr.ledger.Edit(func() { tr.ledger.WrongClocks = true })
	}
	tr.ledger.Edit(func() { tr.ledger.ClockError = max(tr.ledger.ClockError, offset.Abs()) })
	step := func(offset time.Duration) {
		for _, m := range members {
			tr.logf("the clock of node %s is off by %v", m.Name, offset)
			m.locked(func() {
				if m.clock = offset; m.current != nil {
					tr.must(rig.StepClock(m.binary, m.current, offset))
				}
			})
		}
	}
	step(offset)
	time.Sleep(t.between(time.Second, 8*time.Second))
	if t.chance(.4) {
		tr.stop(oneOf(t, syscall.SIGKILL, syscall.SIGTERM), members...)
		tr.start(members...)
		time.Sleep(t.between(time.Second, 8*time.Second))
	}
	step(0)
}

// cutLinks drops all packets between two groups of members, in one direction or in both.
func (tr *trial) cutLinks(t *turn) { tr.dropPackets(t, 100) }

func (tr *trial) lossyLinks(t *turn) { tr.dropPackets(t, oneOf(t, 5, 20, 50)) }

func (tr *trial) dropPackets(t *turn, percent int) {
	defer tr.disturb(tr.now())
	members := tr.present()
	t.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
	split := 1 + t.IntN(len(members)/2)
	here, there := members[:split], members[split:]
	if t.chance(.25) {
		there = there[:1]
	}
	table, both := fmt.Sprint("drop", percent), t.chance(.7)
	nft := func(at *member, script string) {
		tr.must(tr.links.Run(slices.Concat(at.namespace.Wrap, []string{"nft", script})...))
	}
	drop := func(receivers, senders []*member) {
		for _, at := range receivers {
			script := fmt.Sprintf("add table ip %s; add chain ip %[1]s input { type filter hook input priority 0; }",
				table)
			for _, from := range senders {
				tr.logf("node %s loses %d%% of the packets of node %s", at.Name, percent, from.Name)
				script += fmt.Sprintf("; add rule ip %s input ip saddr %s numgen random mod 100 <= %d drop",
					table, from.IP, percent-1)
			}
			nft(at, script)
		}
	}
	receivers := here
	if drop(here, there); both {
		drop(there, here)
		receivers = slices.Concat(here, there)
	}
	time.Sleep(t.between(time.Second, 14*time.Second))
	for _, at := range receivers {
		nft(at, "delete table ip "+table)
	}
	tr.logf("the loss of %d%% has ended", percent)
}
