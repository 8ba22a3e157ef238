package continuous

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"kai/backup"
)

// These functions tell from headers alone which objects hold the values that records lack.

// referenced holds, for each node, the period of the objects that some others may refer to.
type referenced map[string]backup.Period

func referencedBy(objects []object) referenced {
	all := referenced{}
	for _, o := range objects {
		if o.header == nil || !o.header.Refers() {
			continue
		}
		p, ok := all[o.Node]
		if since := o.header.References.Since; !ok || since.Before(p.From) {
			p.From = since
		}
		all[o.Node] = backup.Period{From: p.From, To: later(p.To, o.Time)}
	}
	return all
}

func (r referenced) has(o backup.LogObject) bool {
	return !o.Time.Before(r[o.Node].From) && o.Time.Before(r[o.Node].To)
}

// walk is backup.WalkLog for those of the objects that precede a time. It makes no request if there are none.
func (r referenced) walk(
	ctx context.Context, b *backup.Bucket, cluster string, before time.Time, visit func(backup.LogObject) bool,
) error {
	first := before
	for _, p := range r {
		if p.From.Before(first) {
			first = p.From
		}
	}
	if first.Equal(before) {
		return nil
	}
	return backup.WalkLog(ctx, b, cluster, first, func(o backup.LogObject) bool {
		return o.Time.Before(before) && (!r.has(o) || visit(o))
	})
}

// incomplete returns the names of the objects that may refer to one which is missing or damaged.
func incomplete(all []object) map[string]bool {
	readable := map[string][]int64{} // the times of each node's objects
	for _, o := range all {
		if o.header != nil {
			readable[o.Node] = append(readable[o.Node], o.Time.UnixNano())
		}
	}
	for _, times := range readable {
		slices.Sort(times)
	}
	names := map[string]bool{}
	for _, o := range all {
		if o.header == nil || !o.header.Refers() {
			continue
		}
		first, _ := slices.BinarySearch(readable[o.Node], o.header.References.Since.UnixNano())
		own, _ := slices.BinarySearch(readable[o.Node], o.Time.UnixNano())
		if own-first < o.header.References.Objects {
			names[o.Name] = true
		}
	}
	return names
}

// withReferenced adds the objects to a tail's log that its records may take their values from, so that a check of the
// tail finds it if one is missing. all includes both kinds.
func withReferenced(l backup.TailLog, all []object) backup.TailLog {
	listed := map[string]bool{}
	for _, o := range l.Objects {
		listed[o.Name] = true
	}
	needed := referencedBy(slices.DeleteFunc(slices.Clone(all), func(o object) bool { return !listed[o.Name] }))
	for _, o := range all {
		if needed.has(o.LogObject) && !listed[o.Name] && o.header != nil && len(o.header.Frames) > 0 {
			l.Objects = append(l.Objects, backup.TailObject{Name: o.Name, Size: o.Size})
		}
	}
	if l.Refers = len(needed) > 0; l.Refers { // names sort by time
		slices.SortFunc(l.Objects, func(a, b backup.TailObject) int { return strings.Compare(a.Name, b.Name) })
	}
	return l
}

// readReferenced adds to p.earlier what some of the point's objects refer to.
func (p *Point) readReferenced(ctx context.Context, objects []object) error {
	known, count := map[string]bool{}, len(p.earlier)
	for _, o := range p.earlier {
		known[o.Name] = true
	}
	err := referencedBy(objects).walk(ctx, p.bucket, p.Cluster, p.start(), func(o backup.LogObject) bool {
		if !known[o.Name] {
			p.earlier = append(p.earlier, object{LogObject: o})
		}
		return true
	})
	return cmp.Or(err, p.check(ctx, p.earlier[count:], nil, func(ctx context.Context, o *object) error {
		return o.readHeader(ctx, p.bucket)
	}))
}

// VerifyValues joins the newest state of each key with its value, as a restore would, and adds what fails to Faults.
// It follows Verify, which finds damaged objects but not a reference that is wrong.
func (p *Point) VerifyValues(ctx context.Context) error {
	if len(referencedBy(p.objects)) == 0 {
		return nil
	}
	logged := *p
	logged.ReadBase, logged.tail = nil, nil
	done, err := logged.merge(ctx, func(int) bool { return true }, true, 0, discard)
	p.Faults = append(p.Faults, done.Faults...)
	return err
}
