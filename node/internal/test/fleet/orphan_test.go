package fleet

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/node/internal/cli/backupctl"
)

// In these stories the bucket has a cluster's snapshots or log, but has lost its registration.

var (
	errIgnoredBackups = errors.New("a cluster has started without the newest backups")
	errSealedAlive    = errors.New("a running cluster was sealed as lost")
)

// expire deletes the records of generations whose names start with prefix.
func (e *episode) expire(prefix string) (err error) {
	keys := e.bucket.Keys("clusters/" + clusterName + "/" + prefix)
	if len(keys) == 0 {
		return fmt.Errorf("the bucket has no record %q", prefix)
	}
	for _, key := range keys {
		err = errors.Join(err, e.refereeBucket.bucket.Delete(e.ctx, key))
	}
	return err
}

// renumber tells the referee that the next generation may have a lower number than those whose nodes have stopped.
func (e *episode) renumber() {
	e.mu.Lock()
	e.processes = slices.DeleteFunc(e.processes, func(p *process) bool { return !p.alive() })
	e.mu.Unlock()
	e.generations.mu.Lock()
	defer e.generations.mu.Unlock()
	e.generations.newest = 0
}

// writeToTheLog gives every key a value that the log has, and no snapshot.
func (e *episode) writeToTheLog() {
	e.sleep(time.Minute)
	e.setAll(e.all()[0])
	e.sleep(3 * e.BackupContinuous)
}

var sealAdvice = regexp.MustCompile(`kai backup seal --lost --confirm (\w+)`)

// followAdvice replaces all machines, which must wait, and runs the command that they name. The history is told of no
// recovery, so every write must survive.
func (e *episode) followAdvice() error {
	for _, m := range e.all() {
		m.destroy()
	}
	if len(e.bucket.Keys("clusters/")) == 0 {
		e.renumber()
	}
	fresh := e.launch(e.size, time.Second)
	e.sleep(2 * time.Minute)
	if slices.ContainsFunc(fresh, func(m *machine) bool { return m.running().opened() }) {
		return errIgnoredBackups
	}
	advice := sealAdvice.FindStringSubmatch(fresh[0].reasons())
	if advice == nil {
		return fmt.Errorf("the node names no command: %s", fresh[0].reasons())
	}
	_, err := e.operator().SealLost(e.ctx, backupctl.SealLostOptions{
		Cluster: clusterName, Confirm: advice[1], Wait: backupctl.DefaultLostWait,
	})
	if err != nil {
		return err
	}
	if err := e.awaitReady(fresh...); err != nil {
		return err
	}
	if failed := e.readAll(fresh[0]); failed > 0 {
		return fmt.Errorf("%d reads have failed", failed)
	}
	return e.nextGeneration()
}

// nextGeneration hibernates the cluster, and resumes it on new machines.
func (e *episode) nextGeneration() error {
	e.together(e.all(), 0, func(m *machine) { m.shutDown(e.ample()) })()
	return e.replaceAll()
}

// orphanAfter loses records, and then all machines, after a number of resumes.
func orphanAfter(resumes int, records string) func(*episode) error {
	return func(e *episode) error {
		for range resumes {
			e.setAll(e.all()[0])
			if err := e.nextGeneration(); err != nil {
				return err
			}
		}
		e.writeToTheLog()
		return errors.Join(e.expire(records), e.followAdvice())
	}
}

var orphanStories = map[string]func(*episode) error{
	"first generation":     orphanAfter(0, "00000001/FOUNDED"),
	"after an intact seal": orphanAfter(1, "00000002/FOUNDED"),
	"all records":          orphanAfter(2, ""),
	"hibernated": func(e *episode) error {
		e.writeToTheLog()
		e.together(e.all(), 0, func(m *machine) { m.shutDown(e.ample()) })()
		return errors.Join(e.expire("00000001/FOUNDED"), e.followAdvice())
	},
	"only a log": func(e *episode) error {
		e.setAll(e.all()[0])
		e.together(e.all(), 0, func(m *machine) { m.shutDown(e.ample()) })()
		err := e.withoutSnapshots(func() error {
			defer e.killAll()
			defer e.writeToTheLog()
			return e.replaceAll()
		})
		return errors.Join(err, e.expire("00000002/FOUNDED"), e.followAdvice())
	},
}

func TestBackupsWithoutARegistration(t *testing.T) {
	for _, name := range slices.Sorted(maps.Keys(orphanStories)) {
		t.Run(name, func(t *testing.T) { tell(t, wakePlan(3), orphanStories[name]) })
	}
}

// orphanKeepsRunning replaces a machine, tries the wrong command, and then the right one.
func orphanKeepsRunning(e *episode) error {
	e.writeToTheLog()
	if err := errors.Join(e.expire(""), e.settlesWith(e.launch(1, 0)[0], "")); err != nil {
		return err
	}
	e.all()[0].terminate(e.ample())
	operator := e.operator()
	_, err := operator.SealLost(e.ctx, backupctl.SealLostOptions{
		Cluster: clusterName, Confirm: clusterName, Wait: backupctl.DefaultLostWait,
	})
	if err == nil {
		return errSealedAlive
	}
	if records := e.bucket.Keys("clusters/"); len(records) > 0 || !strings.Contains(err.Error(), "is not lost") {
		return fmt.Errorf("the command has written %v: %w", records, err)
	}
	e.setAll(e.all()[0])
	if err := operator.Client(at(e.all()[0].ip, adminPort)).Register(e.ctx, clusterName); err != nil {
		return err
	}
	return e.nextGeneration()
}

func TestRunningClusterWithoutARegistration(t *testing.T) { tell(t, wakePlan(3), orphanKeepsRunning) }

func TestOrphanMutants(t *testing.T) {
	t.Run("generation.Orphans", func(t *testing.T) {
		catchForced(t, errIgnoredBackups.Error(), wakePlan(3), orphanStories["first generation"], "generation.Orphans")
	})
	t.Run("backup.OrphanedLog", func(t *testing.T) {
		catchForced(t, errIgnoredBackups.Error(), wakePlan(3), orphanStories["only a log"], "backup.OrphanedLog")
	})
	t.Run("archive.AnswerProbes", func(t *testing.T) {
		catchForced(t, errSealedAlive.Error(), wakePlan(3), orphanKeepsRunning, "archive.AnswerProbes")
	})
}
