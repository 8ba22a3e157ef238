package fleet

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/source"
	"kai/node/internal/cli/backupctl"
	"kai/node/internal/cluster/membership"
	"kai/node/internal/cluster/upgrade"
)

// These stories touch values that are large enough for the log to omit them. The history knows no touches, so they
// check the keys themselves.

var (
	errTouchLost  = errors.New("a touched key has the wrong value or expiry")
	errNewFormat  = errors.New("the log has an object that the previous release cannot read")
	errReachesCut = errors.New("the log of a scheduled snapshot refers to objects before it")
)

const touchedKeys = 16

// toucher is the only client of its keys.
type toucher struct {
	*episode
	touches int
	expiry  [touchedKeys]time.Time
}

func touchPlan(p *Plan) { quickLoads(p); p.Quiet = true }

func touchedValue(i int) string { return strings.Repeat(fmt.Sprintf("value %02d", i), 400) }

// newToucher stores the keys, and waits until the log has them.
func newToucher(e *episode) (*toucher, error) {
	s := &toucher{episode: e}
	if err := e.awaitKnownSnapshot(time.Time{}); err != nil {
		return nil, err
	}
	e.sleep(time.Minute) // for a poll of the bucket that finds no snapshot due
	return s, s.each(e.all()[0], touchedKeys, "STORED", func(i int) string {
		return fmt.Sprintf("set touched%d 0 0 %d\r\n%s", i, len(touchedValue(i)), touchedValue(i))
	})
}

// each sends a command for each of the first keys, and waits until the log has the changes.
func (s *toucher) each(m *machine, keys int, success string, command func(i int) string) error {
	c := s.newClient(s.random.fork())
	defer c.disconnect()
	c.connect(m)
	for i := range keys {
		if reply, err := c.ask(command(i)); reply != success {
			return fmt.Errorf("key %d: %q, %v", i, reply, err)
		}
	}
	written := s.now()
	return s.await("the log has the changes", func() string {
		if s.recoveryPoint() <= written {
			return "the recovery point is older"
		}
		return ""
	})
}

// touch gives the first keys an expiry that is hours from all their earlier ones.
func (s *toucher) touch(m *machine, keys int) error {
	s.touches++
	ttl := time.Duration(s.touches) * 4 * time.Hour
	return s.each(m, keys, "TOUCHED", func(i int) string {
		s.expiry[i] = time.Now().Add(ttl)
		return fmt.Sprintf("touch touched%d %d", i, ttl/time.Second)
	})
}

// check reads the keys.
func (s *toucher) check() error {
	c := s.newClient(s.random.fork())
	defer c.disconnect()
	c.connect(s.all()[0])
	for i, expiry := range s.expiry {
		var size, ttl int
		value := ""
		reply, err := c.ask(fmt.Sprintf("mg touched%d v t", i))
		if n, _ := fmt.Sscanf(reply, "VA %d t%d", &size, &ttl); n == 2 {
			value, err = c.line()
		}
		off := time.Until(expiry) - time.Duration(ttl)*time.Second
		if value != touchedValue(i) || off.Abs() > time.Minute {
			return fmt.Errorf("%w: key %d: %q, %v", errTouchLost, i, reply, err)
		}
	}
	return nil
}

// references returns, for each object from a time on that omits values, the time of the oldest object with one.
func (s *toucher) references(from time.Time) (since []time.Time) {
	b := s.refereeBucket.bucket
	for _, key := range s.bucket.Keys("log/") {
		o, err := backup.StatLog(s.ctx, b, key)
		var h *backup.LogHeader
		if err == nil {
			h, err = backup.ReadLogHeader(s.ctx, b, o)
		}
		if err != nil {
			s.fail(err)
		} else if h.Format > 1 && !o.Time.Before(from) {
			since = append(since, h.References.Since)
		}
	}
	return since
}

// reachesBefore reports whether the log of the newest snapshot refers to an object that is older than that log.
func (s *toucher) reachesBefore() bool {
	start := s.all()[0].running().Data().Archiver.Newest().Add(-backup.LogOverlap)
	return slices.ContainsFunc(s.references(start), start.After)
}

// touchThroughChanges has other nodes take an uploader's place and give it back, and then takes a snapshot that the
// nodes do not expect. Half of the keys are last touched just before its cut.
func touchThroughChanges(e *episode) (*toucher, error) {
	s, err := newToucher(e)
	if err != nil {
		return nil, err
	}
	m := e.all()
	touch := func(keys int) func() error { return func() error { return s.touch(m[0], keys) } }
	all, heal := touch(touchedKeys), func() {}
	err = inOrder(all,
		func() error { heal = e.split(m[1:2]); e.sleep(15 * time.Second); return nil }, all, all,
		func() error { heal(); return e.awaitHealthy() }, all,
		func() error { e.sleep(2 * backup.LogOverlap); return nil }, all,
		e.createSnapshot, touch(touchedKeys/2), touch(touchedKeys/2))
	if err == nil && !s.reachesBefore() {
		err = errors.New("no touch refers to a value from before the snapshot")
	}
	return s, err
}

// createSnapshot runs kai backup create, and waits until every node knows the result.
func (e *episode) createSnapshot() error {
	operator, began := e.operator(), time.Now()
	operator.Admin = at(e.all()[0].ip, adminPort)
	if _, err := operator.Create(e.ctx, backupctl.CreateOptions{URL: "s3://fleet", Wait: 5 * time.Minute}); err != nil {
		return err
	}
	return e.awaitKnownSnapshot(began.Add(-time.Second))
}

func touchAndHibernate(e *episode) error {
	s, err := touchThroughChanges(e)
	if err != nil {
		return err
	}
	name, err := e.stopWithin(3 * time.Second)
	if err == nil && !backup.IsTail(name) {
		err = fmt.Errorf("the cluster has hibernated with %s", name)
	}
	if err != nil {
		return err
	}
	return inOrder(e.pruneHard, e.readHibernation, e.replaceAll, s.check)
}

// readHibernation reads what empty nodes would resume from. They would only keep trying.
func (e *episode) readHibernation() error {
	r, _, err := source.Open(e.ctx, e.refereeBucket.bucket, e.hibernatedWith())
	if err == nil {
		discard := func(context.Context, int, []backup.Item) error { return nil }
		_, err = r.Read(e.ctx, func(int) bool { return true }, false, discard)
	}
	return err
}

func touchAndLoseAll(e *episode) error {
	s, err := touchThroughChanges(e)
	if err != nil {
		return err
	}
	e.sleep(2 * backup.LogOverlap)
	if err := s.touch(e.all()[0], 1); err != nil { // the log has now passed the snapshot's completion
		return err
	}
	e.together(e.all(), 0, (*machine).lose)()
	e.launch(e.size, time.Second)
	return inOrder(e.recover, e.awaitHealthy, s.check)
}

// touchAcrossASchedule keeps touching while a scheduled snapshot is taken.
func touchAcrossASchedule(e *episode) error {
	s, err := newToucher(e)
	slot := archive.Slot(time.Now(), e.BackupInterval).Add(e.BackupInterval)
	for err == nil && time.Since(slot) < 90*time.Second {
		err = s.touch(e.all()[0], touchedKeys)
	}
	switch {
	case err != nil:
		return err
	case len(s.references(slot)) == 0 || len(s.references(slot)) == len(s.references(time.Time{})):
		return errors.New("the log omits no values before the snapshot, or none after it")
	case s.reachesBefore():
		return errReachesCut
	}
	return inOrder(func() error { return e.cycle(3*time.Second, true) }, s.check)
}

func scheduledTouches(p *Plan) { touchPlan(p); p.BackupInterval = 5 * time.Minute }

// touchAtTheOldVersion needs a plan in which the cluster version cannot rise.
func touchAtTheOldVersion(e *episode) error {
	s, err := newToucher(e)
	if err == nil {
		err = s.touch(e.all()[0], touchedKeys)
	}
	if err == nil && len(s.references(time.Time{})) > 0 {
		err = errNewFormat
	}
	return err
}

func heldVersion(p *Plan) {
	touchPlan(p)
	p.Tune = tune(func(o *upgrade.Options) { o.Hold = upgrade.ValueReferences - 1 })
}

// oneOldNode has the first node support only the previous cluster version.
func oneOldNode(p *Plan) {
	var first sync.Once
	var old ring.NodeID
	touchPlan(p)
	p.Tune = func(options any) {
		switch o := options.(type) {
		case *membership.Options:
			if first.Do(func() { old = o.Self.ID }); o.Self.ID == old {
				o.Self.MaxClusterVersion = uint8(upgrade.ValueReferences - 1)
			}
		case *upgrade.Options:
			if o.Membership.View().Self == old {
				o.Supports = upgrade.ValueReferences - 1
			}
		}
	}
}

func TestTouchesInTheLog(t *testing.T) {
	t.Run("a hibernation", func(t *testing.T) { tell(t, touchPlan, touchAndHibernate) })
	t.Run("a lost cluster", func(t *testing.T) { tell(t, touchPlan, touchAndLoseAll) })
	t.Run("a scheduled snapshot", func(t *testing.T) { tell(t, scheduledTouches, touchAcrossASchedule) })
	t.Run("a held version", func(t *testing.T) { tell(t, heldVersion, touchAtTheOldVersion) })
	t.Run("an old node", func(t *testing.T) { tell(t, oneOldNode, touchAtTheOldVersion) })
}

func TestMutantsOfTouchesInTheLog(t *testing.T) {
	run := func(name, symptom string, change func(*Plan), story func(*episode) error) {
		t.Run(name, func(t *testing.T) { catchForced(t, symptom, change, story, name) })
	}
	run("member.OmitsAtVersion", errNewFormat.Error(), oneOldNode, touchAtTheOldVersion)
	run("archive.ImminentCut", errReachesCut.Error(), scheduledTouches, touchAcrossASchedule)
	run("source.FetchesValues", "is missing or does not hold it", touchPlan, touchAndHibernate)
}
