package lost

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/catalog"
	"kai/node/internal/bucket/continuous"
	"kai/node/internal/bucket/generation"
)

// logSilence is for how long before a snapshot a generation must have logged nothing to count as having no log.
const logSilence = time.Hour

// Copy is a replica of a cluster's bucket, which may lack any of the recent objects.
type Copy struct {
	Workflow
	name        string
	generations []backup.Founded // those whose registration has arrived, oldest first
	snapshots   []backup.Summary
}

// OpenCopy lists the generations of a cluster's name, and the snapshots.
func (w Workflow) OpenCopy(ctx context.Context, name string) (*Copy, error) {
	all, err := generation.Registrations(ctx, w.Bucket, name)
	if err != nil {
		return nil, err
	}
	c := &Copy{Workflow: w, name: name, generations: all}
	if len(c.generations) == 0 {
		return nil, fmt.Errorf("cluster %q is not registered in the bucket: use the URL of its bucket's copy", name)
	}
	c.snapshots, err = backup.List(ctx, w.Bucket)
	return c, err
}

// Probe is Plan.Probe for the newest generation.
func (c *Copy) Probe(ctx context.Context, wait time.Duration) error {
	p, err := c.newPlan(c.generations[len(c.generations)-1], c.snapshots)
	if err != nil {
		return err
	}
	return p.Probe(ctx, wait)
}

// Newest returns the newest point of which the copy has every object. The point holds no write from after its Time.
// The caller must close the plan.
func (c *Copy) Newest(ctx context.Context) (*Plan, *continuous.Point, error) {
	for _, g := range slices.Backward(c.generations) {
		for untried := slices.Clone(c.snapshots); ; {
			s, err := backup.PlanSources(untried, g, time.Time{})
			if err == nil && s.Base == nil {
				break
			}
			tried := s.Unreadable.Snapshot
			if err == nil {
				var plan *Plan
				var point *continuous.Point
				if plan, point, err = c.try(ctx, g, s); err == nil {
					return plan, point, nil
				}
				tried = s.Base.Snapshot
			}
			if !backup.IsDamage(err) {
				return nil, nil, fmt.Errorf("the cluster was not sealed: %w", err)
			}
			c.Progress.Notef("passing over snapshot %s for generation %d: %v", tried, g.Generation, err)
			untried = slices.DeleteFunc(untried, func(s backup.Summary) bool { return s.Snapshot == tried })
		}
	}
	return nil, nil, errors.New("the cluster was not sealed: the copy has no complete point; wait for the " +
		"replication, or name a snapshot from kai backup list without --lagging-copy")
}

// incomplete is backup.ErrDamaged with a message of its own.
type incomplete string

func (e incomplete) Error() string { return string(e) }
func (incomplete) Unwrap() error   { return backup.ErrDamaged }

// try returns the point at which the log after a base first lacks an object.
func (c *Copy) try(ctx context.Context, g backup.Founded, s backup.Sources) (*Plan, *continuous.Point, error) {
	point, err := c.readLog(ctx, s.Base, g.Cluster)
	if err != nil {
		return nil, nil, err
	}
	// A snapshot of a running cluster has some of the writes up to its completion. Only the log adds the others.
	if point.End.Before(s.Base.Completed) && s.Origin == "" {
		if alone, err := c.standsAlone(ctx, g, s.Base); err != nil {
			return nil, nil, err
		} else if !alone {
			return nil, nil, incomplete("the log that covers the time in which it was taken has not arrived")
		}
	}
	point.StopAtEnd()
	plan, err := c.Prepare(ctx, &g, s.Base)
	if damaged, ok := errors.AsType[*DamagedError](err); ok {
		err = incomplete(damaged.Error())
	}
	return plan, point, err
}

// standsAlone reports whether a snapshot was taken after its generation had stopped, or without continuous backup.
func (c *Copy) standsAlone(ctx context.Context, g backup.Founded, m *backup.Manifest) (bool, error) {
	end, err := generation.Read(ctx, c.Bucket, g.Name, g.Generation)
	if err != nil && !backup.IsDamage(err) {
		return false, err
	}
	if end.Snapshot == m.Snapshot {
		return true, nil
	}
	logged := false
	err = backup.WalkLog(ctx, c.Bucket, g.Cluster, m.Cut.Add(-logSilence), func(backup.LogObject) bool {
		logged = true
		return false
	})
	return !logged, err
}

// Seal ends every generation of the copy, so that the next one starts from start, and returns the last seal.
func (c *Copy) Seal(ctx context.Context, start string) (*backup.Sealed, error) {
	last, err := generation.LastNumber(ctx, c.Bucket, c.name)
	if err != nil {
		return nil, err
	}
	seal := func(g backup.Founded) (*backup.Sealed, error) {
		end := backup.Sealed{Snapshot: start, At: time.Now().UTC(), Lost: true}
		ended, err := generation.AtRegistration(c.Bucket, &g).End(ctx, end)
		return ended.Seal, err
	}
	var s *backup.Sealed
	for _, g := range c.generations { // without its seal, a generation's snapshots would count as another cluster's
		if s, err = seal(g); err != nil {
			return nil, err
		}
	}
	if s.Generation == last && s.Snapshot == start && s.Lost {
		return s, nil
	}
	// The last generation has a seal that names an incomplete backup, or no registration. Neither can be replaced, so
	// one more generation, which never runs, passes start on.
	g := c.generations[len(c.generations)-1]
	founding, err := generation.FoundingOf(&g)
	if err != nil {
		return nil, err
	}
	g.Generation, g.Cluster = last+1, fmt.Sprintf("copy-%d-%s", last+1, catalog.Timestamp())
	founding.Name, founding.Generation, founding.ClusterID, founding.Snapshot = c.name, g.Generation, g.Cluster, start
	holder, err := generation.Unregistered(c.Bucket, c.name, g.Generation).Register(ctx, founding)
	if err != nil {
		return nil, err
	}
	if holder.ClusterID != g.Cluster {
		return nil, fmt.Errorf("generation %d has just been registered; stop the replication and all nodes", last+1)
	}
	return seal(g)
}
