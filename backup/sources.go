package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Sources names what holds a generation's data: Base, then the tail of Origin if there is one, and then the
// generation's own log.
type Sources struct {
	// Base is nil if the bucket has no snapshot for the log to extend.
	Base *Manifest
	// Origin is the snapshot or tail that the generation started from. It is set only if Base is that snapshot, or
	// that tail's base, because the generation has no snapshot of its own.
	Origin string
	// Unreadable is the snapshot that has caused the error of PlanSources, if any.
	Unreadable Summary
}

// PlanSources chooses the sources of generation g at a time, or for its latest point if at is zero. all is the result
// of List, or a part of it. A snapshot may hold any write from before its completion, so its cut does not decide.
//
// If a snapshot that cannot be read may be the right one, PlanSources returns an error together with the best of the
// others. For an earlier time it passes over a damaged snapshot, because the log shows whether an older one suffices.
func PlanSources(all []Summary, g Founded, at time.Time) (s Sources, err error) {
	origin, err := g.Origin()
	if err != nil {
		return s, err
	}
	return planSources(all, g, origin, at)
}

func planSources(all []Summary, g Founded, origin string, at time.Time) (s Sources, err error) {
	byThen := func(t time.Time) bool { return at.IsZero() || !t.After(at) }
	for _, c := range all {
		switch {
		case !c.Complete() || !byThen(c.Manifest.Completed):
		case c.Cluster == g.Cluster:
			s = Sources{Base: c.Manifest}
		case c.Snapshot == BaseOf(origin) && s.Base == nil && byThen(g.At):
			s = Sources{Base: c.Manifest, Origin: origin}
		}
	}
	for _, c := range slices.Backward(all) {
		unusable := IsDamage(c.Err) || errors.Is(c.Err, ErrUnauthenticated)
		if c.Err == nil || missing(c.Err) || unusable && !at.IsZero() {
			continue
		}
		related := c.Cluster == g.Cluster || c.Snapshot == BaseOf(origin)
		if c.Cluster == "" || related && byThen(c.Cut) && (s.Base == nil || !c.Cut.Before(s.Base.Cut)) {
			s.Unreadable = c
			return s, fmt.Errorf("the newest snapshot, %s, cannot be read: %w; try again, or if it is lost, name an "+
				"older one from kai backup list", c.Snapshot, c.Err)
		}
	}
	return s, nil
}

// LatestSources is PlanSources for the latest point of the cluster with that ID. It reads the cluster's registration
// only if none of the snapshots is its own.
func LatestSources(ctx context.Context, b *Bucket, all []Summary, cluster string) (Sources, error) {
	if s, err := PlanSources(all, Founded{Cluster: cluster}, time.Time{}); s.Base != nil {
		return s, err
	}
	g, err := RegistrationOf(ctx, b, cluster)
	if err != nil {
		return Sources{}, err
	}
	return PlanSources(all, g, time.Time{})
}

// RegistrationOf returns the registration of the cluster with that ID. If there is none, only Cluster is set. The
// newest generation, which a recovery needs, is found whatever else is damaged.
func RegistrationOf(ctx context.Context, b *Bucket, cluster string) (Founded, error) {
	if f, err := NewestRegistration(ctx, b, cluster); err == nil && f != nil && f.Cluster == cluster {
		return *f, nil
	}
	all, err := Registrations(ctx, b)
	if i := slices.IndexFunc(all, func(f Founded) bool { return f.Cluster == cluster }); err == nil && i >= 0 {
		return all[i], nil
	}
	return Founded{Cluster: cluster}, err
}

// Origin returns the snapshot or tail that the generation started from, or "" if it started empty.
func (f Founded) Origin() (string, error) {
	var founding struct{ Snapshot string }
	if len(f.Founding) > 0 {
		if err := json.Unmarshal(f.Founding, &founding); err != nil {
			return "", fmt.Errorf("cannot read the registration of cluster %s: %w", f.Cluster, err)
		}
	}
	return founding.Snapshot, nil
}
