package fleet

import (
	"errors"
	"fmt"
	"net/http"
	"time"

	"kai/node/console"
	"kai/node/internal/cli/backupctl"
	"kai/node/internal/fleet/history"
	"kai/node/internal/ops/api"
)

// recover follows docs/disaster-recovery.md after the loss of a quorum, with the workflows behind the commands.
func (f *fleet) recover() error {
	f.storms.Wait()
	f.paused.Store(true)
	f.sleep(replyTimeout)
	point := f.recoveryPoint()
	transport := &http.Transport{DialContext: f.outside(3).DialContext, DisableKeepAlives: true}
	operator := backupctl.Controller{
		Bucket: f.openBucket(f.ctx, new(bucketFaults)), Timeout: 30 * time.Second,
		Client: backupctl.ClientsLike(console.Client{HTTP: &http.Client{Transport: transport}}),
	}
	var err error
	var restore func() error
	for attempt := 0; len(f.lostPartitions()) > 0 || restore != nil; attempt++ {
		if attempt == 20 || attempt > 0 && !f.sleep(15*time.Second) {
			return fmt.Errorf("the documented recovery does not work: partitions %v, last error: %w",
				f.lostPartitions(), err)
		}
		switch survivor := f.survivor(); {
		case restore != nil:
		case survivor == nil:
			f.note("kai backup seal --lost")
			_, err = operator.SealLost(f.ctx, backupctl.SealLostOptions{
				Cluster: clusterName, Confirm: clusterName, Wait: backupctl.DefaultLostWait,
			})
		default:
			f.note("kai recover", "machine", survivor)
			operator.Admin = at(survivor.ip, adminPort)
			restore, err = f.recoverPartitions(operator)
		}
		if restore != nil {
			if err = restore(); err == nil {
				restore = nil
			}
		}
		if err != nil {
			f.log.Warn("the command failed", "error", err)
		}
	}
	f.history.AddRecovery(history.Recovery{Point: point, At: f.now()})
	f.sleep(time.Millisecond)
	f.paused.Store(false)
	return nil
}

// survivor returns a machine whose node belongs to the registered generation, or nil.
func (f *fleet) survivor() *machine {
	founding, _ := f.newest()
	for _, m := range f.random.some(f.all(), f.launched) {
		if p := m.running(); p != nil && p.Data() != nil && p.Data().Founding.ClusterID == founding.ClusterID {
			return m
		}
	}
	return nil
}

// recoverPartitions runs kai recover, and returns the restore that must follow it.
func (f *fleet) recoverPartitions(operator backupctl.Controller) (restore func() error, err error) {
	node := operator.Client(operator.Admin)
	status, err := node.Status(f.ctx)
	if err != nil {
		return nil, err
	}
	plan, err := operator.PlanRecovery(f.ctx, status)
	if err != nil {
		return nil, err
	}
	var recovered []int
	var result api.Recovery
	result, err = node.Recover(f.ctx, clusterName)
	for _, p := range result.Partitions {
		if p.Recovered {
			recovered = append(recovered, p.Partition)
		}
	}
	if len(recovered) == 0 {
		plan.Close()
		return nil, errors.Join(err, fmt.Errorf("nothing was recovered: %+v", result))
	}
	plan.Only(recovered, f.Partitions)
	return func() error {
		_, err := operator.Restore(f.ctx, plan)
		if err == nil {
			plan.Close()
		}
		return err
	}, nil
}
