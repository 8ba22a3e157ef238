//go:build linux && (amd64 || arm64)

package trials

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"kai/node/internal/test/grouptest"
	"kai/node/internal/test/rig"
)

// trialGroup is the state of the word group. Each instance is a member. Its kai.service takes the supervisor's place,
// and the group adds and removes members while the operator waits for one of its procedures.
type trialGroup struct {
	*grouptest.Group
	size    int
	changes atomic.Int64 // of the instances' states

	mu       sync.Mutex
	binary   string   // of the launch template
	settings []string // of the trial, when that template was rendered
	members  map[*grouptest.Instance]*member
}

// hosting is what a member of a group has beyond other members.
type hosting struct {
	instance     *grouptest.Instance
	launchedWith []string // the trial's settings
	container    []string // the environment that the user data gives it
}

func (tr *trial) createGroup(size int) {
	tr.group = &trialGroup{size: size, members: map[*grouptest.Instance]*member{}}
	tr.group.Group = grouptest.New(tr.T, grouptest.Options{
		Dir: tr.Dir, Logf: tr.logf, Changed: tr.instanceChanged, RunNode: tr.runContainer,
	})
}

// closeGroup ends the instances, and gives their logs to the judge.
func (tr *trial) closeGroup() {
	tr.group.Close()
	for _, m := range tr.group.members {
		tr.Nodes = append(tr.Nodes, m.Node)
	}
}

// applyTemplate renders the user data with the current settings.
func (tr *trial) applyTemplate(binary string) {
	commit := ""
	if tr.plan.has("old-user-data") {
		commit = rig.ReleasedBuild
	}
	g, settings := tr.group, tr.settingsFor(binary)
	byName := map[string]string{"KAI_BACKUP_CONTINUOUS": ""} // unless the plan has it
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		byName[name] = value
	}
	delete(byName, "KAI_DISCOVERY") // only containers get the module's, since only they have a metadata service
	script, err := grouptest.Render(rig.UserDataOf(tr.T, commit), grouptest.Variables(byName))
	tr.must(err)
	g.SetTemplate(grouptest.Template{UserData: script, Binary: binary})
	g.mu.Lock()
	defer g.mu.Unlock()
	g.binary, g.settings = binary, settings
}

// instanceChanged keeps the members in step with the group. At zero the last one stays, as an address for clients.
func (tr *trial) instanceChanged(i *grouptest.Instance, state grouptest.State) {
	g := tr.group
	g.changes.Add(1)
	g.mu.Lock()
	defer g.mu.Unlock()
	members := tr.present()
	switch state {
	case grouptest.Pending:
		n := &rig.Node{Name: i.ID, IP: i.IP, Data: i.DataDir, Log: i.LogFile}
		if tr.plan.has("small-disks") { // the group could not delete a mount point
			n.Data = filepath.Join(tr.Dir, i.ID+"-data")
		}
		m := tr.newMember(n, 0)
		m.binary, m.wanted, m.hosted = g.binary, true, &hosting{instance: i, launchedWith: g.settings}
		g.members[i], members = m, append(members, m)
	case grouptest.Terminated:
		m := g.members[i]
		m.terminated.Store(true)
		tr.must(os.RemoveAll(m.Data)) // a small disk is outside the instance's directory
	}
	members = slices.DeleteFunc(members, func(m *member) bool { return m.hosted == nil || m.terminated.Load() })
	if len(members) > 0 {
		tr.setMembers(members)
	}
}

// environment returns that of the container, with the settings that the operator has changed since the launch.
func (h *hosting) environment(settings []string, data string) []string {
	edits := slices.DeleteFunc(settings, func(setting string) bool { return slices.Contains(h.launchedWith, setting) })
	return slices.Concat(h.container, edits, []string{"KAI_DATA_DIR=" + data})
}

// leaving reports whether the group is terminating a member, which may then exit by itself.
func (m *member) leaving() bool {
	return m.hosted != nil && m.hosted.instance.State() == grouptest.Terminating
}

// runContainer runs one process of a member. It first waits while the operator keeps the member stopped.
func (tr *trial) runContainer(ctx context.Context, c *grouptest.Container) (code int) {
	const killed = 128 + int(syscall.SIGKILL)
	tr.group.mu.Lock()
	m := tr.group.members[c.Instance]
	tr.group.mu.Unlock()
	m.locked(func() { m.hosted.container = c.Env })
	logged := fileSize(m.Log)
	p := tr.launch(m)
	for ; p == nil; p = tr.launch(m) {
		select {
		case <-ctx.Done():
			return killed
		case <-c.Stop:
			return killed
		case <-time.After(10 * time.Millisecond):
		}
	}
	send := func(s syscall.Signal) {
		m.locked(func() { m.signalled = true })
		p.Send(s)
	}
	for {
		select {
		case <-c.Stop:
			send(syscall.SIGTERM)
			continue
		case <-ctx.Done():
			send(syscall.SIGKILL)
			<-p.Done
		case <-p.Done:
		}
		tr.noteExit(m, p, logged)
		if !p.Cmd.ProcessState.Exited() {
			return killed
		}
		return p.Cmd.ProcessState.ExitCode()
	}
}
