package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"path"
	"slices"
	"strconv"
	"time"

	"gocloud.dev/blob"
	"gocloud.dev/gcerrors"
)

// A cluster's name has generations: each is a cluster with an id of its own. The bucket says which cluster that is, so that no two found
// the same generation, and with which snapshot it ended:
//
//	clusters/<name>/<generation>/FOUNDED    the first to write it decides
//	clusters/<name>/<generation>/SEALED     so for this
const clustersDir = "clusters/"

// Founded says which cluster a generation is.
type Founded struct {
	Format     int       `json:"format"`
	Name       string    `json:"name"`
	Generation uint32    `json:"generation"`
	Cluster    string    `json:"cluster"` // id
	At         time.Time `json:"at"`
	// Founding is the owner's document of it.
	Founding json.RawMessage `json:"founding"`
}

// Sealed ends a generation: its nodes serve no more, and the next begins with the snapshot.
type Sealed struct {
	Format     int       `json:"format"`
	Generation uint32    `json:"generation"`
	Cluster    string    `json:"cluster"`
	Snapshot   string    `json:"snapshot"` // empty: with nothing
	At         time.Time `json:"at"`
	// Lost: an operator said that its nodes are lost, and with them what was written after the snapshot's cut.
	Lost bool `json:"lost,omitempty"`
	// Hibernated is true if empty nodes took over a hibernation. Any number of them may start the next generation.
	Hibernated bool `json:"hibernated,omitempty"`
	// Latest is true if Snapshot holds all that the bucket had of a lost generation, as after any unattended recovery.
	Latest bool `json:"latest,omitempty"`
}

// givesUpData reports whether the generation's snapshots may hold data that the next generation has never had.
func (s Sealed) givesUpData() bool { return s.Lost && !s.Hibernated && !s.Latest }

func generationKey(name string, generation uint32, what string) string {
	return fmt.Sprintf("%s%s/%08d/%s", clustersDir, url.PathEscape(name), generation, what)
}

// Generations returns the newest generation of a cluster's name, and its seal, if it has one; nil, nil: there was none yet.
func Generations(ctx context.Context, b *Bucket, name string) (*Founded, *Sealed, error) {
	newest, err := LastGeneration(ctx, b, name)
	if err != nil || newest == 0 {
		return nil, nil, err
	}
	var f Founded
	if err := document(ctx, b, generationKey(name, newest, "FOUNDED"), &f); err != nil {
		return nil, nil, err
	}
	s, err := SealOf(ctx, b, name, f.Generation)
	return &f, s, err
}

// GenerationRecords is what the bucket stores about one generation.
type GenerationRecords struct {
	// Founded and Sealed are nil if they do not exist or could not be read.
	Founded *Founded
	Sealed  *Sealed
	// Hibernation is valid if HibernationErr is nil.
	Hibernation    Hibernation
	HibernationErr error
}

// ReadGeneration reads the records of a generation at once. The error is that of the registration or the seal. The
// result holds whatever could be read. claimed saves a round trip: it is a hibernation that the caller has just tried to
// claim without an error, or 0.
func ReadGeneration(
	ctx context.Context, b *Bucket, name string, number, claimed uint32,
) (r GenerationRecords, err error) {
	g := Generation{Name: name, Number: number}
	var author string
	var sealErr error
	together(
		func() { r.Founded, err = optionalDocument[Founded](ctx, b, generationKey(name, number, "FOUNDED")) },
		func() { r.Sealed, sealErr = SealOf(ctx, b, name, number) },
		func() { r.Hibernation, author, r.HibernationErr = g.readHibernation(ctx, b, claimed) },
	)
	if r.Founded != nil && r.HibernationErr == nil {
		g.Cluster = r.Founded.Cluster
		r.Hibernation, r.HibernationErr = g.ownHibernation(r.Hibernation, author)
	}
	return r, cmp.Or(sealErr, err)
}

// LastGeneration returns the highest generation of a name of which the bucket has any object, or 0.
func LastGeneration(ctx context.Context, b *Bucket, name string) (newest uint32, err error) {
	err = list(ctx, b, clustersDir+url.PathEscape(name)+"/", true, func(o *blob.ListObject) error {
		if n, err := strconv.ParseUint(path.Base(o.Key), 10, 32); o.IsDir && err == nil {
			newest = max(newest, uint32(n))
		}
		return nil
	})
	return newest, err
}

// SealOf returns the seal of a generation, or nil.
func SealOf(ctx context.Context, b *Bucket, name string, generation uint32) (*Sealed, error) {
	return optionalDocument[Sealed](ctx, b, generationKey(name, generation, "SEALED"))
}

// CheckNotPruned returns an error if the bucket holds a later generation of the name, but no seal of this one. The
// absence of a seal then does not mean that the generation is open. Call it after reading or writing what the
// generation would continue with. The bucket may also be another cluster's, so the caller must keep its data.
func (g Generation) CheckNotPruned(ctx context.Context, b *Bucket) error {
	newest, err := LastGeneration(ctx, b, g.Name) // first, because a successor is registered after the seal
	if err != nil || newest <= g.Number {
		return err
	}
	if s, err := SealOf(ctx, b, g.Name, g.Number); err != nil || s != nil {
		return err
	}
	return fmt.Errorf("generation %d of cluster %q has already ended, because the bucket holds generation %d: if "+
		"KAI_BACKUP_URL and KAI_CLUSTER are right, restart this node with an empty data directory, "+
		"and keep the old one",
		g.Number, g.Name, newest)
}

// Heirs returns, for each cluster among has that has held a name before, the newest cluster that has continued with its
// data. That is the cluster itself if its seal gave up data, unless lost is true.
func Heirs(ctx context.Context, b *Bucket, has map[string]bool, lost bool) (map[string]string, error) {
	r, err := listRegistry(ctx, b)
	if err != nil {
		return nil, err
	}
	// A name with one generation has no heirs, so it does not matter whether its registration can be read.
	maps.DeleteFunc(r, func(_ string, all []*storedGeneration) bool { return len(all) == 1 })
	found, err := r.trace(ctx, b, has)
	heirs := map[string]string{}
	for cluster, g := range found {
		switch {
		case g.successor == cluster:
		case lost:
			heirs[cluster] = g.successor
		default:
			heirs[cluster] = g.heir
		}
	}
	return heirs, err
}

// Found registers f, and returns the cluster that holds its generation: f, or one that registered first.
func Found(ctx context.Context, b *Bucket, f Founded) (*Founded, error) {
	f.Format = Format
	key := generationKey(f.Name, f.Generation, "FOUNDED")
	var there Founded
	var read, unconditional, pruned error
	together(
		func() { read = document(ctx, b, key, &there) },
		func() { unconditional = conditional(ctx, b) },
		func() { pruned = Generation{f.Name, f.Generation, f.Cluster}.CheckNotPruned(ctx, b) },
	)
	if !missing(read) {
		return &there, read
	}
	if err := cmp.Or(unconditional, pruned); err != nil {
		return nil, err
	}
	return decideDocument(ctx, b, key, f)
}

// conditionalKey names the object that tests conditional writes.
const conditionalKey = "conditional"

func writeConditional(ctx context.Context, b *Bucket) error {
	content := []byte("Nobody can write this a second time.\n")
	return b.ofBucket(retry(ctx, func(ctx context.Context) error {
		return b.WriteAll(ctx, conditionalKey, content, &blob.WriterOptions{IfNotExist: true})
	}))
}

// conditional fails if the bucket lets a conditional write replace an existing object. Some S3-compatible servers do,
// because they ignore If-None-Match. Both halves of a split cluster could then register the same generation.
func conditional(ctx context.Context, b *Bucket) error {
	for range 2 {
		err := writeConditional(ctx, b)
		if gcerrors.Code(err) == gcerrors.FailedPrecondition {
			return nil
		}
		if err != nil {
			return fmt.Errorf("backup: write %s: %w", conditionalKey, err)
		}
	}
	return errors.New("backup: the bucket's server ignores conditional writes (If-None-Match), which nodes need " +
		"to agree on one cluster: use a server that supports them")
}

// Seal ends the generation of a cluster's name that s names. It returns the seal that counts: s, or an earlier one.
func Seal(ctx context.Context, b *Bucket, name string, s Sealed) (*Sealed, error) {
	s.Format = formatNaming(s.Snapshot)
	return decideDocument(ctx, b, generationKey(name, s.Generation, "SEALED"), s)
}

// NewestRegistration returns the newest generation of the name that a cluster holds or has held, or nil. It reads no
// older registration. An object that cannot be read is an error only if the answer may depend on it.
func NewestRegistration(ctx context.Context, b *Bucket, cluster string) (*Founded, error) {
	r, err := listRegistry(ctx, b)
	if err != nil {
		return nil, err
	}
	type name struct {
		generations []*storedGeneration
		newest      Founded
		err         error
	}
	var names []name
	var failed error
	depth := 0
	for _, all := range r {
		for _, g := range slices.Backward(all) {
			if g.founded == nil {
				continue
			}
			n := name{generations: all}
			if n.err = document(ctx, b, g.founded.Key, &n.newest); n.err == nil && n.newest.Cluster == cluster {
				return &n.newest, nil
			}
			names, depth, failed = append(names, n), max(depth, len(all)), cmp.Or(failed, n.err)
			break
		}
	}
	for back := range depth { // seals name the earlier clusters, and recent ones are the most likely
		for _, n := range names {
			if back >= len(n.generations) {
				continue
			}
			s, err := n.generations[len(n.generations)-1-back].end(ctx, b)
			switch failed = cmp.Or(failed, err); {
			case err != nil || s.Cluster != cluster:
			case n.err != nil:
				return nil, n.err
			default:
				return &n.newest, nil
			}
		}
	}
	return nil, failed
}
