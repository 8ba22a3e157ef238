//go:build linux && (amd64 || arm64)

package trials

import (
	"encoding/json"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"kai/node/console"
	"kai/node/internal/test/rig"
)

// roomyDisk is the size of a small disk until a fault shrinks it. No workload fills that much.
const roomyDisk = 4 << 30

// trialDisks is the state of the word small-disks, which gives each member a tmpfs.
type trialDisks struct {
	reserve int64    // the free bytes below which a node refuses writes
	shrunk  sync.Map // from a member to the free bytes that it was left
}

// mountDisk moves the data directory of a node that has not started yet onto a file system of its own.
func (tr *trial) mountDisk(n *rig.Node) {
	if !tr.plan.meets("small-disks|power-cut|slow-volumes") {
		return
	}
	kept, disk := n.Data, n.Data+".disk"
	tr.must(os.MkdirAll(disk, 0o700))
	if tr.plan.meets("power-cut|slow-volumes") {
		tr.createDrive(disk)
	} else {
		tr.must(unix.Mount("trial", disk, "tmpfs", 0, fmt.Sprint("size=", roomyDisk)))
	}
	n.Data = filepath.Join(disk, n.Name)
	tr.T.Cleanup(func() { // the mount ends with the process
		if len(tr.result.Findings)+len(tr.result.Excused) > 0 {
			_ = rig.RunQuietly("cp", "-a", "--sparse=always", n.Data, kept) // it may have lost its disk
		}
	})
}

func resizeDisk(m *member, size int64) error {
	return unix.Mount("", filepath.Dir(m.Data), "", unix.MS_REMOUNT, fmt.Sprint("size=", size))
}

// leaveFree shrinks a member's disk, as if other files had taken the rest.
func (tr *trial) leaveFree(m *member, free int64) {
	var fs unix.Statfs_t
	tr.must(unix.Statfs(filepath.Dir(m.Data), &fs))
	tr.disks.shrunk.Store(m, free)
	tr.must(resizeDisk(m, int64(fs.Blocks-fs.Bfree)*fs.Bsize+free))
	tr.logf("the disk of node %s has %d MiB free", m.Name, free>>20)
}

func (tr *trial) enlargeDisks(members ...*member) {
	for _, m := range members {
		if _, shrunk := tr.disks.shrunk.LoadAndDelete(m); shrunk {
			tr.must(resizeDisk(m, roomyDisk))
			tr.logf("the disk of node %s is enlarged", m.Name)
		}
	}
}

// isFull reports whether a member may refuse writes for lack of room.
func (tr *trial) isFull(m *member) bool {
	_, shrunk := tr.disks.shrunk.Load(m)
	return shrunk
}

// isCrammed reports whether other files have taken so much of a member's reserve that it may refuse to start.
func (tr *trial) isCrammed(m *member) bool {
	free, shrunk := tr.disks.shrunk.Load(m)
	return shrunk && free.(int64) < tr.disks.reserve*9/10
}

// measureReserve fills the disk of an idle node for a moment, because a node logs its reserve only then.
func (tr *trial) measureReserve() {
	defer tr.attend()()
	m, field := tr.present()[0], regexp.MustCompile(`reserve_bytes\W+(\d+)`)
	tr.leaveFree(m, 64<<20)
	if !rig.Within(rig.Slow, func() bool { return field.MatchString(m.Logged()) }) {
		tr.giveUp(ruleFullDisk, "node %s does not log that its disk is full", m.Name)
	}
	reserve, err := strconv.ParseInt(field.FindStringSubmatch(m.Logged())[1], 10, 64)
	tr.must(err)
	tr.disks.reserve = reserve
	tr.logf("a node reserves %d MiB", reserve>>20)
	tr.enlargeDisks(m)
	tr.settle()
}

// mostFullDisks is how many disks fill at once, and so how many spare nodes relieve them.
const mostFullDisks = 3

func (tr *trial) disksToFill(t *turn) []*member {
	tr.settle()
	members := tr.present()
	t.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
	return members[:min(len(members), oneOf(t, 1, 2, 2, mostFullDisks))]
}

// fillDisks lets other files fill some members' disks, while the clients go on trying to write.
func (tr *trial) fillDisks(t *turn) (full []*member) {
	full = tr.disksToFill(t)
	percent := oneOf[int64](t, 50, 80, 95)
	for _, m := range full {
		tr.leaveFree(m, tr.disks.reserve*percent/100)
	}
	time.Sleep(t.between(3*time.Second, 10*time.Second))
	tr.requireService()
	return full
}

// fullDiskFinding returns what a report of kai doctor says about full disks. It has no nodes if none is full.
func fullDiskFinding(report string) (console.Finding, error) {
	var health console.Health
	err := json.Unmarshal([]byte(report), &health)
	for _, f := range health.Findings {
		if f.ID == "disk_full" {
			return f, err
		}
	}
	return console.Finding{}, err
}

func (tr *trial) askAboutDisks() (console.Finding, error) {
	return fullDiskFinding(tr.execute(kaiRun{command: "doctor", args: []string{"-o", "json"}, quiet: true}).stdout)
}

// advises requires that kai doctor names a cure. It returns false if no disk is full any more.
func (tr *trial) advises(cure string) bool {
	advice, full := tr.adviceOnDisks()
	if full && !strings.Contains(strings.ToLower(advice), cure) {
		tr.must(fmt.Errorf("kai doctor does not say %q: change the operator to follow %q", cure, advice))
	}
	return full
}

// adviceOnDisks requires that kai doctor reports a disk that is full.
func (tr *trial) adviceOnDisks() (advice string, full bool) {
	defer tr.calm()()
	var found console.Finding
	reported := rig.Within(rig.Slow, func() bool {
		time.Sleep(time.Second)
		found, _ = tr.askAboutDisks() // without a report there is no finding
		return len(found.Nodes) > 0
	})
	if !reported && slices.ContainsFunc(tr.present(), tr.lacksReserve) {
		tr.giveUp(ruleFullDisk, "kai doctor reports no full disk:\n%.1500s", tr.kai("doctor").stdout)
	}
	tr.logf("kai doctor says: %s: %s", found.Summary, found.Fix)
	return found.Fix, reported
}

// lacksReserve reports whether a member's disk is full at this moment. The node may have made room by itself.
func (tr *trial) lacksReserve(m *member) bool {
	var fs unix.Statfs_t
	tr.must(unix.Statfs(filepath.Dir(m.Data), &fs))
	return int64(fs.Bavail)*fs.Bsize < tr.disks.reserve
}

// awaitCure waits until nothing is left of something that the advice must end.
func (tr *trial) awaitCure(what string, count func() (int, error)) {
	defer tr.calm()()
	var left int
	var err error
	attempt := func() int {
		time.Sleep(time.Second)
		left, err = count()
		if err != nil {
			return math.MaxInt
		}
		return left
	}
	if whileProgressing(settleLimit, attempt) > 0 {
		tr.giveUp(ruleFullDisk, "%d %s after %v without progress (error: %v); kai doctor says:\n%.1500s", left, what,
			settleLimit, err, tr.kai("doctor").stdout)
	}
}

func (tr *trial) countFullDisks() (int, error) {
	found, err := tr.askAboutDisks()
	return len(found.Nodes), err
}

func (tr *trial) cureByEnlarging(t *turn) {
	defer tr.attend()()
	full := tr.fillDisks(t)
	t.void = !tr.advises("enlarge")
	tr.enlargeDisks(full...)
	tr.secondFault("enlargement", 2*time.Second)
	tr.awaitCure("disks are full", tr.countFullDisks)
	tr.settle()
}

// cureByAddingNodes adds a node for each full one, and more until three have room. Since other files fill the full
// ones, it then drains and removes them, and returns to the cluster's size.
func (tr *trial) cureByAddingNodes(t *turn) {
	defer tr.attend()()
	full := tr.fillDisks(t)
	t.void = !tr.advises("add nodes")
	if t.void {
		tr.enlargeDisks(full...)
		return
	}
	spares := append([]*member{tr.spare}, tr.moreSpares...)
	added := spares[:len(full)+max(0, mostFullDisks-len(tr.present()))]
	for i, m := range added {
		m.locked(func() { m.own = full[i%len(full)].own }) // its zone
		tr.join(m)
	}
	tr.secondFault("relief of full disks", 5*time.Second)
	defer tr.calm()()
	tr.awaitCure("replicas have yet to move", tr.countReplicasToMove)
	if tr.plan.meets(redundant) { // otherwise a write may still need a full node
		unserved := serviceProbes()
		tr.awaitCure("requests fail", func() (int, error) {
			unserved, _ = tryThrough(spares[0], unserved)
			return len(unserved), nil
		})
	}
	for i, m := range slices.Concat(full, added[len(full):]) {
		if r := tr.kai("drain", "--admin", m.Admin(), "--shrink"); r.code != 0 {
			tr.giveUp(ruleFullDisk, "%v", r)
		}
		tr.remove(t, m)
		tr.enlargeDisks(m)
		spares[i] = m
	}
	tr.spare, tr.moreSpares = spares[0], spares[1:]
	tr.settle()
}

// countReplicasToMove returns the most that any member expects, once each knows that all have joined.
func (tr *trial) countReplicasToMove() (left int, err error) {
	members := tr.present()
	for _, m := range members {
		var ring console.Ring
		if err := m.CallAdmin("GET", "/api/ring", &ring); err != nil {
			return 0, err
		}
		joined := 0
		for _, n := range ring.Nodes {
			if n.State == "alive" || n.State == "full" {
				joined++
			}
		}
		if joined < len(members) {
			return 0, fmt.Errorf("node %s sees %d of %d members", m.Name, joined, len(members))
		}
		left = max(left, ring.Transfer.LeftReplicas)
	}
	return left, nil
}

// cureByDeleting fills disks with values, and deletes those as docs/troubleshooting.md says.
func (tr *trial) cureByDeleting(t *turn) {
	const room, valueSize = 96 << 20, 256 << 10
	defer tr.attend()()
	defer tr.calm()()
	full := tr.disksToFill(t)
	for _, m := range full {
		tr.leaveFree(m, tr.disks.reserve+room)
	}
	defer tr.enlargeDisks(full...)
	c := tr.newClient("the ballast", t)
	defer c.disconnect()
	c.direct = true
	class, stored := fmt.Sprint("ballast", tr.serial.Add(1)), 0
	var deletions []rig.Command
	for end := tr.now() + rig.Slow; tr.now() < end && stored < 4*room && !slices.ContainsFunc(full, tr.lacksReserve); {
		key := trialKey(class, len(deletions))
		deletions = append(deletions, rig.Command{Verb: "delete", Key: key})
		if c.acknowledged(rig.Command{Verb: "set", Key: key, Value: c.newValue(valueSize)}) {
			stored += valueSize
		}
		time.Sleep(10 * time.Millisecond)
	}
	tr.logf("%d MiB of ballast are stored", stored>>20)
	// Deleting the ballast cannot cure a disk that something else has filled.
	t.void = stored < room/2 || !slices.ContainsFunc(full, tr.lacksReserve)
	if !t.void {
		_, reported := tr.adviceOnDisks()
		t.void = !reported
	}
	tr.awaitCure("keys cannot be deleted", func() (int, error) {
		for len(deletions) > 0 && c.acknowledged(deletions[0]) {
			deletions = deletions[1:]
		}
		return len(deletions), nil
	})
	if t.void {
		return
	}
	tr.secondFault("purge", 5*time.Second)
	snapshots := 0
	tr.awaitCure("disks are full", func() (int, error) {
		if tr.plan.has("bucket") && snapshots < 2 {
			time.Sleep(15 * time.Second)
			if tr.kai("backup create", "--wait", "1m").code == 0 {
				snapshots++
			}
		}
		return tr.countFullDisks()
	})
}
