package fleet

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/cli/backupctl"
)

// deletedColdKeys is the number of cold keys that the upper layer of the damaged snapshot deletes.
const deletedColdKeys = 100

var errOldData = errors.New("old data was lost without an operator's consent")

// damagedOrigin is a cluster that serves while loading, from a snapshot whose upper layer cannot be read or rebuilt.
type damagedOrigin struct {
	*stage
	origin  *backup.Manifest
	putBack func()
}

// resumeFromDamage stops the clients, so that only the story writes. With missing, it deletes the packs.
func (s *stage) resumeFromDamage(missing bool) (*damagedOrigin, error) {
	b := s.refereeBucket.bucket
	s.paused.Store(true)
	s.sleep(replyTimeout)
	if err := s.writeColdKeys(); err != nil {
		return nil, err
	}
	s.together(s.all(), 0, func(m *machine) { m.terminate(s.ample()) })()
	if err := s.awaitReady(s.launch(3, time.Second)...); err != nil {
		return nil, err
	}
	if err := s.checkFirstSnapshot(); err != nil {
		return nil, err
	}
	older := s.bucket.Keys("packs/")
	for i := range deletedColdKeys {
		if reply, err := s.exchange(fmt.Sprint("delete cold", i)); reply != "DELETED" {
			return nil, fmt.Errorf("a cold key was not deleted: %q, %v", reply, err)
		}
	}
	s.together(s.all(), 0, func(m *machine) { m.terminate(s.ample()) })()
	origin, err := backup.Open(s.ctx, b, s.hibernatedWith())
	if err != nil {
		return nil, err
	}
	for _, key := range s.bucket.Keys("log/" + origin.Cluster) { // it would rebuild the layer
		err = errors.Join(err, b.Delete(s.ctx, key))
	}
	defer during(&s.outages.slowLoad)()
	err = errors.Join(err, s.awaitReady(s.launch(3, time.Second)...))
	intact := map[string][]byte{}
	for _, key := range s.bucket.Keys("packs/") {
		holdsTable := func(e backup.Entry) bool { return strings.HasPrefix(path.Base(key), e.Table.Pack.String()) }
		if slices.Contains(older, key) || slices.ContainsFunc(origin.Entries, holdsTable) {
			continue
		}
		content, readErr := b.ReadAll(s.ctx, key)
		intact[key], err = content, errors.Join(err, readErr)
		if missing {
			err = errors.Join(err, b.Delete(s.ctx, key))
		} else {
			s.bucket.Damage(key, 0.9)
		}
	}
	if len(intact) == 0 {
		return nil, errors.New("the snapshot has no upper layer")
	}
	return &damagedOrigin{stage: s, origin: origin, putBack: func() {
		for key, content := range intact {
			if err := b.WriteAll(s.ctx, key, content, nil); err != nil {
				s.fail(err)
			}
		}
	}}, err
}

// writeBesideDamage stores a new key in every partition, and returns those keys.
func (d *damagedOrigin) writeBesideDamage() (keys []string, err error) {
	written := map[ring.Partition]bool{}
	for i := 0; len(written) < d.Partitions; i++ {
		key := fmt.Sprint("new", i)
		p := ring.PartitionOf(ring.Hash([]byte(key)), d.Partitions)
		if i == 100 {
			return nil, errors.New("a partition takes no writes")
		} else if written[p] {
			continue
		}
		if reply, _ := d.exchange("ms " + key + " 1\r\nx"); reply == "HD" { // its leaf may be a damaged one
			keys, written[p] = append(keys, key), true
		}
	}
	return keys, nil
}

// expect fails unless each key has a value, or else is absent.
func (d *damagedOrigin) expect(present bool, keys ...string) error {
	want := map[bool]string{true: "HD", false: "EN"}[present]
	return d.through(d.all()[0], func(c *client) error {
		for _, key := range keys {
			if reply, err := c.ask("mg " + key); err != nil || reply != "HD" && reply != "EN" {
				return fmt.Errorf("cannot read %s: %q, %v", key, reply, err)
			} else if reply != want {
				return fmt.Errorf("%w: %s is answered with %s", errOldData, key, reply)
			}
		}
		return nil
	})
}

func coldKeyNames(first, end int) (keys []string) {
	for i := first; i < end; i++ {
		keys = append(keys, fmt.Sprint("cold", i))
	}
	return keys
}

// expectEverything checks the old keys, the old deletions and the new keys.
func (d *damagedOrigin) expectEverything(written []string) error {
	return errors.Join(
		d.expect(false, coldKeyNames(0, deletedColdKeys)...),
		d.expect(true, append(coldKeyNames(deletedColdKeys, coldKeys), written...)...))
}

func (d *damagedOrigin) salvageCommand() string {
	return "kai backup salvage " + d.origin.Snapshot + " --confirm " + clusterName
}

// loseAllAfterWrites leaves the bucket with the damaged snapshot, and a log that has writes to all its partitions.
func (s *stage) loseAllAfterWrites(missing bool) (d *damagedOrigin, written []string, err error) {
	if d, err = s.resumeFromDamage(missing); err != nil {
		return nil, nil, err
	}
	written, err = d.writeBesideDamage()
	s.sleep(3 * s.BackupContinuous)
	s.loseAll()
	s.launch(3, time.Second)
	return d, written, err
}

func recoverAfterThePackIsBack(s *stage) error {
	d, written, err := s.loseAllAfterWrites(false)
	if err != nil {
		return err
	}
	refused := s.undecided(150*time.Second, d.salvageCommand())
	d.putBack()
	if err := s.recovered(); err != nil {
		return err
	}
	return errors.Join(refused, d.expectEverything(written))
}

func recoverAfterASalvage(s *stage) error {
	d, written, err := s.loseAllAfterWrites(true)
	if err != nil {
		return err
	}
	refused := s.undecided(150*time.Second, d.salvageCommand())
	if err := d.acceptTheLoss(); err != nil {
		return err
	}
	if err := s.recovered(); err != nil {
		return err
	}
	return errors.Join(refused, d.expect(true, append(coldKeyNames(deletedColdKeys, coldKeys), written...)...))
}

// The log shows no write to the damaged partitions. Only the survivor's upload will, which follows the decision.
func recoverWithASurvivor(s *stage) error {
	d, err := s.resumeFromDamage(true)
	if err != nil {
		return err
	}
	written, err := d.writeBesideDamage()
	s.sleep(time.Second)
	if logged := s.bucket.Keys("log/" + s.all()[0].running().Data().Founding.ClusterID); len(logged) > 0 {
		return fmt.Errorf("the story needs an empty log, but it has %q", logged)
	}
	s.together(s.all()[1:], 0, (*machine).lose)()
	s.launch(2, time.Second)
	refused := s.undecided(150*time.Second, d.salvageCommand())
	d.putBack()
	if err := errors.Join(err, s.recovered()); err != nil {
		return err
	}
	return errors.Join(refused, d.expectEverything(written))
}

func recoverWithoutWrites(s *stage) error {
	d, err := s.resumeFromDamage(true)
	if err != nil {
		return err
	}
	s.loseAll()
	s.launch(3, time.Second)
	if err := s.awaitAutoRecovery(0); err != nil {
		return err
	}
	v, err := backupctl.Controller{Bucket: s.refereeBucket.bucket}.Verify(s.ctx, "", false)
	if err != nil || len(v.Faults) == 0 {
		return fmt.Errorf("verify finds no fault in %s: %v", v.Snapshot, err)
	}
	d.putBack()
	if err := s.awaitReady(s.all()...); err != nil {
		return err
	}
	return d.expectEverything(nil)
}

// loseAQuorumOverUnknownDamage leaves a survivor, and a log whose last rounds must be compared with the cluster's own
// snapshot. Nobody knows yet that this is damaged.
func (s *stage) loseAQuorumOverUnknownDamage() (*damagedOrigin, error) {
	b := s.refereeBucket.bucket
	s.paused.Store(true)
	s.sleep(replyTimeout)
	err := s.writeColdKeys()
	s.sleep(backup.LogOverlap + 3*s.BackupContinuous)
	older, logged := s.bucket.Keys("packs/"), s.bucket.Keys("log/")
	if err = errors.Join(err, s.snapshotNow()); err != nil {
		return nil, err
	}
	d := &damagedOrigin{stage: s}
	if d.origin, err = (backupctl.Controller{Bucket: b}).Find(s.ctx, ""); err != nil {
		return nil, err
	}
	for _, key := range logged { // as a prune would; it would rebuild the packs
		err = errors.Join(err, b.Delete(s.ctx, key))
	}
	s.setAll(s.all()[0]) // so that a salvage loses none of the keys whose histories are checked
	err = errors.Join(err, s.writeColdKeys())
	s.sleep(3 * s.BackupContinuous)
	s.together(s.all()[1:], 0, (*machine).lose)()
	var repairs []func()
	for _, key := range s.bucket.Keys("packs/") {
		if !slices.Contains(older, key) {
			repairs = append(repairs, s.bucket.Damage(key, 0.3))
		}
	}
	d.putBack = func() {
		for _, repair := range repairs {
			repair()
		}
	}
	s.launch(2, time.Second)
	return d, err
}

// recoverOverUnknownDamage expects the survivor to keep its vote until fix has run.
func recoverOverUnknownDamage(fix func(*damagedOrigin) error) func(*stage) error {
	return func(s *stage) error {
		d, err := s.loseAQuorumOverUnknownDamage()
		if err == nil {
			err = s.undecided(150*time.Second, d.salvageCommand())
		}
		if err != nil {
			return err
		}
		if err := errors.Join(fix(d), s.recovered()); err != nil {
			return err
		}
		return d.expect(true, coldKeyNames(0, coldKeys)...)
	}
}

func unknownDamageIsUndone() recoveryStory {
	story := overDamage("unknown damage is undone", 5*time.Second, recoverOverUnknownDamage(
		func(d *damagedOrigin) error { d.putBack(); return nil }), "recovery.Compares")
	story.symptom = errDecided.Error()
	return story
}

func (d *damagedOrigin) acceptTheLoss() error {
	return backup.RequestSalvage(d.ctx, d.refereeBucket.bucket, d.origin.Snapshot, []int{0, 1, 2, 3})
}

// overDamage makes a story of a recovery over a damaged snapshot. rounds is KAI_BACKUP_CONTINUOUS.
func overDamage(name string, rounds time.Duration, tell func(*stage) error, mutants ...string) recoveryStory {
	return recoveryStory{
		name: name, mutants: mutants, symptom: errOldData.Error(),
		plan: func(p *Plan) { p.LoadTime, p.BackupContinuous = time.Millisecond, rounds },
		tell: func(s *stage) error {
			defer s.paused.Store(false)
			return tell(s)
		},
	}
}

var damageStories = []recoveryStory{
	overDamage("the pack is put back", 5*time.Second, recoverAfterThePackIsBack, "recovery.Consent"),
	overDamage("an operator accepts the loss", 5*time.Second, recoverAfterASalvage),
	overDamage("only a survivor has the write", time.Minute, recoverWithASurvivor, "recovery.Consent"),
	overDamage("nothing was written", 5*time.Second, recoverWithoutWrites),
	unknownDamageIsUndone(),
	overDamage("unknown damage is accepted", 5*time.Second, recoverOverUnknownDamage((*damagedOrigin).acceptTheLoss)),
}

func TestRecoveryOverADamagedOrigin(t *testing.T) { tellRecoveries(t, damageStories) }
