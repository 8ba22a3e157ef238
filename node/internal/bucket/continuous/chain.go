package continuous

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"kai/backup"
)

const (
	// maxChain bounds the objects of a tail, and with that the memory and the time to prove and to load it.
	maxChain = 20_000
	// maxChainBits lowers that bound for clusters with very many partitions: each object has a bit for each.
	maxChainBits = 1 << 28
	// headerDownloads is high because a hibernation waits for an hour's worth of small requests.
	headerDownloads = 128
)

// chain proves that the log leads from a snapshot to the closing round of a hibernation.
type chain struct {
	*Log
	bucket *backup.Bucket
	cut    time.Time // of the snapshot
	number uint32
	known  map[string]*object
}

// refresh lists the log and reads the headers of new objects. A damaged object stays without one.
func (c *chain) refresh(ctx context.Context) error {
	listed, err := backup.ListLog(ctx, c.bucket, c.o.Cluster, c.cut.Add(-backup.LogOverlap))
	if err != nil {
		return err
	}
	if limit := min(maxChain, maxChainBits/c.o.Partitions); len(listed) > limit {
		return fmt.Errorf("the log has more than %d objects since the newest snapshot", limit)
	}
	known := make(map[string]*object, len(listed))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(headerDownloads)
	for _, l := range listed {
		if known[l.Name] = c.known[l.Name]; known[l.Name] != nil {
			continue
		}
		o := &object{LogObject: l}
		known[l.Name] = o
		group.Go(func() (err error) {
			if err = o.readHeader(ctx, c.bucket); backup.IsDamage(err) {
				return nil
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	c.known = known
	return nil
}

// step is a watermark with the objects that hold its records.
type step struct {
	watermark
	closes  bool
	objects []*object
}

// steps returns the watermarks whose objects are all there, the latest first.
func (c *chain) steps() (all []step) {
	for _, o := range c.known {
		if o.header == nil || o.header.Partitions != c.o.Partitions {
			continue
		}
		objects := []*object{o}
		for _, name := range o.header.Parts {
			if part := c.known[name]; part != nil && part.header != nil {
				objects = append(objects, part)
			}
		}
		if len(objects) > len(o.header.Parts) {
			for _, w := range o.watermarks {
				all = append(all, step{w, o.header.Closes == c.number, objects})
			}
		}
	}
	slices.SortFunc(all, func(a, b step) int { return b.To.Compare(a.To) })
	return all
}

// closed reports for each partition whether a closing round has uploaded it.
func (c *chain) closed() []bool {
	closed := make([]bool, c.o.Partitions)
	for _, s := range c.steps() {
		if s.closes {
			for p := range s.Partitions.All() {
				closed[p] = true
			}
		}
	}
	return closed
}

// objects follows each partition's watermarks back from its closing round, and fails unless they reach the snapshot.
// It returns only the rounds on that path: one before a gap may hold a state that is older than the snapshot's.
func (c *chain) objects() ([]backup.TailObject, error) {
	steps, reached := c.steps(), make([]time.Time, c.o.Partitions)
	for _, s := range steps {
		if !s.closes {
			continue
		}
		for p := range s.Partitions.All() {
			if reached[p].IsZero() || s.From.Before(reached[p]) {
				reached[p] = s.From
			}
		}
	}
	counted := map[string]backup.Bitmap{}
	var connected []int
	for _, s := range steps {
		connected = connected[:0]
		for p := range s.Partitions.All() {
			if s.closes || !s.To.Before(reached[p]) {
				if connected = append(connected, p); s.From.Before(reached[p]) {
					reached[p] = s.From
				}
			}
		}
		for _, o := range s.objects {
			partitions := counted[o.Name]
			for _, p := range connected {
				partitions.Add(p)
			}
			counted[o.Name] = partitions
		}
	}
	if p := slices.IndexFunc(reached, c.cut.Before); p >= 0 {
		return nil, fmt.Errorf("the log of partition %d has a gap before %s: objects are missing or damaged",
			p, FormatTime(reached[p]))
	}
	var all []backup.TailObject
	for _, name := range slices.Sorted(maps.Keys(counted)) { // names sort by time
		o := backup.TailObject{Name: name, Size: c.known[name].Size, Partitions: counted[name]}
		for _, f := range c.known[name].header.Frames {
			o.Records += f.Records
		}
		if o.Records > 0 && len(o.Partitions) > 0 {
			all = append(all, o)
		}
	}
	return all, nil
}
