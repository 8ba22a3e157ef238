package backup

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"gocloud.dev/gcerrors"
)

// A node writes a part after tellBytes of packs or after tellEvery, because what no part names is uploaded again by
// whoever continues. After flushEvery it also closes its open pack for that, so that the others see its progress.
const (
	tellBytes  = 16 * packSize
	tellEvery  = 10 * time.Second
	flushEvery = 30 * time.Second
	// Nodes take over from each other within seconds in an urgent snapshot, so they exchange progress more often.
	urgentFlushEvery = time.Second
)

// exchange publishes finished partitions, and may then read what the other nodes have published. It runs in the
// background, one at a time, and owns taking.tables until done is closed.
type exchange struct {
	done  chan struct{}
	parts int // the highest number that a part of this node has used

	err       error
	puts      int
	bytes     int64
	published []Entry
	manifest  *Manifest // if another node has completed the snapshot
	survey    *survey
}

// tellIfDue starts an exchange if one is due and none is running.
func (t *taking) tellIfDue(ctx context.Context, urgent bool) error {
	if t.exchange != nil {
		select {
		case <-t.exchange.done:
		default:
			return nil
		}
	}
	if err := t.awaitExchange(); err != nil {
		return err
	}
	switch {
	case urgent && time.Since(t.told.at) >= urgentFlushEvery, time.Since(t.told.last) >= flushEvery:
		if err := t.closePack(ctx); err != nil {
			return err
		}
	case t.pack.bytes-t.told.bytes < tellBytes && time.Since(t.told.at) < tellEvery:
		return nil
	default: // so that the next part can name their partitions
		if err := t.writeLocators(ctx); err != nil {
			return err
		}
	}
	t.startExchange(ctx, urgent)
	return nil
}

// flush publishes all finished partitions and waits for that.
func (t *taking) flush(ctx context.Context) error {
	if err := errors.Join(t.closePack(ctx), t.awaitExchange()); err != nil {
		return err
	}
	t.startExchange(ctx, false)
	return t.awaitExchange()
}

// closePack starts the upload of the finished partitions' last frames.
func (t *taking) closePack(ctx context.Context) error {
	if len(t.ready) == 0 {
		return nil
	}
	return errors.Join(t.endFrame(ctx), t.writeLocators(ctx), t.pack.begin(ctx))
}

// startExchange publishes the partitions whose packs have names by now. With look, it then reads the others' progress.
func (t *taking) startExchange(ctx context.Context, look bool) {
	t.told.bytes, t.told.at = t.pack.bytes, time.Now()
	n := slices.IndexFunc(t.ready, func(b *built) bool {
		unnamed := func(r *Ref) bool { return r.Pack == PackID{} }
		return slices.ContainsFunc(b.frames, unnamed) || slices.ContainsFunc(b.locatorFrames, unnamed)
	})
	if n < 0 {
		n = len(t.ready)
	}
	ready := t.ready[:n]
	if t.ready = slices.Clone(t.ready[n:]); n > 0 {
		t.told.last = t.told.at
	}
	for _, b := range ready {
		if !b.kept {
			b.settle(t.pack.sizes)
		}
	}
	x, packs, known := &exchange{done: make(chan struct{}), parts: t.parts}, t.pack.named(), maps.Clone(t.known)
	t.exchange = x
	go func() {
		defer close(x.done)
		if x.err = t.publish(ctx, x, ready, packs); x.err != nil || !look {
			return
		}
		if x.manifest, x.err = Open(ctx, t.o.Bucket, t.begin.Snapshot); missing(x.err) {
			x.survey, x.err = t.surveyParts(ctx, known)
		}
	}()
}

// awaitExchange waits for the running exchange, if there is one, and applies its result.
func (t *taking) awaitExchange() error {
	x := t.exchange
	if x == nil {
		return nil
	}
	<-x.done
	t.exchange, t.parts = nil, max(t.parts, x.parts)
	t.done.Puts, t.done.Bytes = t.done.Puts+x.puts, t.done.Bytes+x.bytes
	t.done.Manifest = cmp.Or(t.done.Manifest, x.manifest)
	for _, e := range x.published {
		t.done.Partitions++
		t.done.Records += *cmp.Or(e.UserRecords, &e.Records)
	}
	if x.survey != nil {
		t.apply(x.survey)
	}
	return x.err
}

// publish writes the tables of some partitions and, once packs are written too, a part that names them.
func (t *taking) publish(ctx context.Context, x *exchange, ready []*built, packs []*pack) error {
	if len(ready) == 0 {
		return nil
	}
	for _, b := range ready {
		if b.kept {
			continue
		}
		raw, locators := b.encode()
		if err := t.tables.add(ctx, header{t.strict, b.others, locators}, raw, &b.ref); err != nil {
			return err
		}
	}
	if err := t.tables.flush(ctx); err != nil {
		return err
	}
	for _, p := range packs {
		if <-p.done; p.err != nil {
			return p.err
		}
	}
	part := Part{Snapshot: t.begin.Snapshot, Node: t.o.Node, Cluster: t.o.Cluster, Cut: t.begin.Cut}
	for _, b := range ready {
		if !b.kept {
			b.entry.Table = b.ref
			b.entry.Uploaded += b.ref.Length
			b.entry.Packs = append(b.entry.Packs, Pack{b.ref.Pack, t.tables.sizes[b.ref.Pack]})
		}
		part.Entries = append(part.Entries, b.entry)
	}
	part.Format = formatOf(part.Entries)
	for {
		x.parts++
		x.puts++
		key := t.partPrefix() + strconv.Itoa(x.parts)
		content, _, err := t.o.Bucket.Key.sign(key, part)
		if err != nil {
			return err
		}
		switch err = put(ctx, t.o.Bucket, key, content, true); {
		case err == nil:
			x.bytes, x.published = int64(len(content)), part.Entries
			return nil
		case gcerrors.Code(err) != gcerrors.FailedPrecondition: // otherwise an earlier process wrote that part
			return err
		}
	}
}

func (t *taking) partPrefix() string { return partsDir(t.begin.Snapshot) + t.o.Node + "-" }

// survey holds the parts that were not known before. One that is damaged or forged has no entries.
type survey struct {
	keys  []string
	parts []Part
}

// covered returns the first usable entry that the parts hold for each partition. It reads each part once: there
// may be a thousand after an hour, and a waiting node calls it every few seconds.
func (t *taking) covered(ctx context.Context) (map[int]Entry, error) {
	if t.there == nil {
		t.there, t.known = map[int]Entry{}, map[string]bool{}
	}
	s, err := t.surveyParts(ctx, t.known)
	if err == nil {
		t.apply(s)
	}
	return t.there, err
}

// surveyParts reads the parts that are not known. It changes nothing in t.
func (t *taking) surveyParts(ctx context.Context, known map[string]bool) (*survey, error) {
	keys, err := listKeys(ctx, t.o.Bucket, partsDir(t.begin.Snapshot))
	if err != nil {
		return nil, err
	}
	listed := len(keys)
	s := &survey{keys: slices.DeleteFunc(keys, func(key string) bool { return known[key] })}
	if listed-len(s.keys) < len(known) {
		return nil, ErrRemoved
	}
	s.parts = make([]Part, len(s.keys))
	err = inParallel(ctx, smallRequests, len(s.keys)+1, func(ctx context.Context, i int) (err error) {
		if i < len(s.keys) {
			s.parts[i], err = t.readPart(ctx, s.keys[i])
			return err
		}
		begun, err := exists(ctx, t.o.Bucket, beginKey(t.begin.Snapshot))
		if err == nil && !begun {
			return ErrRemoved
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return s, nil
}

func (t *taking) readPart(ctx context.Context, key string) (p Part, err error) {
	if err = document(ctx, t.o.Bucket, key, &p); err == nil && len(p.Entries) > 0 && !t.accepts(key, &p) {
		err = ErrUnauthenticated
	}
	if errors.Is(err, ErrDamaged) || errors.Is(err, ErrUnauthenticated) {
		t.o.Logger.Warn("ignoring a snapshot part; its partitions are uploaded again", "part", key, "error", err)
		return Part{}, nil
	}
	return p, err
}

func (t *taking) accepts(key string, p *Part) bool {
	if t.o.Bucket.Key == nil || !t.strict && p.signature == (signature{}) {
		return p.Snapshot == t.begin.Snapshot
	}
	return t.o.Bucket.Key.verifies(key, p.signature) && p.Cluster == t.o.Cluster
}

// apply adds the entries of a survey to t.there.
func (t *taking) apply(s *survey) {
	for i, p := range s.parts {
		t.known[s.keys[i]] = true
		if n, err := strconv.Atoi(strings.TrimPrefix(s.keys[i], t.partPrefix())); err == nil {
			t.parts = max(t.parts, n)
		}
		for _, e := range p.Entries {
			_, covered := t.there[e.Partition]
			if covered || e.Partition < 0 || e.Partition >= t.o.Partitions ||
				slices.ContainsFunc(e.Packs, func(p Pack) bool { return t.lost[p.ID] }) {
				continue
			}
			t.there[e.Partition] = e
			if !p.Cut.IsZero() && p.Cut.Before(t.cut) {
				t.cut = p.Cut
			}
		}
	}
	t.done.Covered = len(t.there)
}
