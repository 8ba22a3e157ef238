package fleet

import (
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"time"

	"kai/backup"
	"kai/node/console"
	"kai/node/internal/cli/backupctl"
	"kai/node/internal/test/fleet/history"
	"kai/node/internal/test/fleet/simnet"
)

var errRestore = errors.New("the restore after a recovery failed")

// adminToken lets the operator reach the admin ports from outside the machines.
const adminToken = "token-of-the-operator"

// withToken adds adminToken to each request.
type withToken struct{ http.RoundTripper }

func (t withToken) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Authorization", "Bearer "+adminToken)
	return t.RoundTripper.RoundTrip(r)
}

func adminClients(from *simnet.Host) backupctl.ClientFactory {
	transport := withToken{&http.Transport{DialContext: from.DialContext, DisableKeepAlives: true}}
	return backupctl.ClientsLike(console.Client{HTTP: &http.Client{Transport: transport}})
}

// operator returns the workflows behind the commands, on a host outside the group.
func (f *fleet) operator() backupctl.Controller {
	return backupctl.Controller{
		Bucket: f.openBucket(f.ctx, new(bucketFaults)), Timeout: 30 * time.Second, ReadBackBytes: f.readBackBytes(),
		Client: adminClients(f.outside(3)),
	}
}

// recover follows docs/disaster-recovery.md after the loss of a quorum, with the workflows behind the commands.
func (f *fleet) recover() error {
	f.storms.Wait()
	f.paused.Store(true)
	f.sleep(replyTimeout)
	point, operator := f.recoveryPoint(), f.operator()
	var err error
	for attempt := 0; len(f.lostPartitions()) > 0; attempt++ {
		if attempt == 20 || attempt > 0 && !f.sleep(15*time.Second) {
			return fmt.Errorf("the documented recovery does not work: partitions %v, last error: %w",
				f.lostPartitions(), err)
		}
		if survivor := f.survivor(); survivor != nil {
			f.note("kai recover", "machine", survivor)
			operator.Admin = at(survivor.ip, adminPort)
			err = f.recoverPartitions(operator)
		} else {
			f.replaceSlotless()
			f.note("kai backup seal --lost")
			_, err = operator.SealLost(f.ctx, backupctl.SealLostOptions{
				Cluster: clusterName, Confirm: clusterName, Wait: backupctl.DefaultLostWait,
			})
		}
		if errors.Is(err, errRestore) {
			return err
		} else if err != nil {
			f.log.Warn("the command failed", "error", err)
		}
	}
	f.history.AddRecovery(history.Recovery{Point: point, At: f.now()})
	f.sleep(time.Millisecond)
	f.paused.Store(false)
	return nil
}

// survivor returns a machine whose node has a slot in the newest generation, or nil.
func (f *fleet) survivor() *machine {
	founding, _ := f.newest()
	for _, m := range f.random.some(f.all(), f.launched) {
		if p := m.running(); p.opened() && p.Data().Founding.ClusterID == founding.ClusterID &&
			p.Data().Topology.HasSlot() {
			return m
		}
	}
	return nil
}

// replaceSlotless replaces the nodes that joined the lost cluster too late to get a slot.
func (f *fleet) replaceSlotless() {
	for _, m := range f.all() {
		if p := m.running(); p.opened() && !p.Data().Topology.HasSlot() {
			m.terminate(f.ample())
			f.launch(1, time.Second)
		}
	}
}

// recoverPartitions runs kai recover. Without continuous backup, it then restores the newest snapshot.
func (f *fleet) recoverPartitions(operator backupctl.Controller) error {
	restore, err := operator.PlanRecovery(f.ctx, func() (*backup.Bucket, error) {
		return f.openBucket(f.ctx, new(bucketFaults)), nil
	})
	if err != nil {
		return err
	}
	defer restore.Close()
	newest, err := operator.Find(f.ctx, "")
	if err != nil {
		return err
	}
	result, err := operator.Client(operator.Admin).Recover(f.ctx, clusterName)
	if err != nil {
		return err
	}
	f.log.Info("recovered", "result", result)
	_, err = restore.Run(f.ctx, result)
	for _, p := range result.Partitions {
		if p.Recovered && f.BackupContinuous == 0 {
			err = errors.Join(err, f.restorePartition(operator, newest.Snapshot, p.Partition))
		}
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errRestore, err)
	}
	return nil
}

// restoreAdvice matches the refusal of a snapshot that refers to an earlier one for a partition.
var restoreAdvice = regexp.MustCompile(`from snapshot (\S+); if that is intact again, restore it with --older`)

func (f *fleet) restorePartition(operator backupctl.Controller, snapshot string, partition int) error {
	o := backupctl.RestoreOptions{Snapshot: snapshot, Partition: &partition, Older: true}
	o.Mode = console.RestoreMerge
	plan, err := operator.PlanRestore(f.ctx, o)
	if err == nil {
		defer plan.Close()
		_, err = operator.Restore(f.ctx, plan)
	}
	if advice := restoreAdvice.FindStringSubmatch(fmt.Sprint(err)); advice != nil {
		return f.restorePartition(operator, advice[1], partition)
	}
	return err
}
