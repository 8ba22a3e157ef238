package backup

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"gocloud.dev/blob"
)

// The objects of an unattended recovery are below recoveries/<name>/<generation>-<cluster>/:
//
//	calls/<node>            rewritten by a node that considers the generation lost, or is recovering it
//	CALLED                  exists while calls do, so that idle nodes need not list
//	answers/<node>          rewritten by every node of the generation that sees a new call
//	DECIDED                 written conditionally: the generation must never serve again
//	uploaded/<node>-<era>   the node has stopped serving, and the log has what it held
//	ACKNOWLEDGED            an operator knows of the possible loss
//
// One listing shows all that nodes poll for.
const (
	recoveriesDir    = "recoveries/"
	callsDir         = "calls/"
	answersDir       = "answers/"
	uploadedDir      = "uploaded/"
	calledName       = "CALLED"
	decidedName      = "DECIDED"
	acknowledgedName = "ACKNOWLEDGED"
)

// Decision ends a generation that has lost a quorum. Its seal follows once the survivors have uploaded their data.
type Decision struct {
	Format int `json:"format"`
	// By is the node that decided.
	By string `json:"by"`
	// Writes that were acknowledged before From are in the bucket. Later ones may be lost. At is when it was decided.
	From time.Time `json:"from"`
	At   time.Time `json:"at"`
	// Survivors are the nodes of the generation that were running.
	Survivors []string `json:"survivors,omitempty"`
}

// Recovery is the listing of one generation's recovery objects. Its maps are keyed by node.
type Recovery struct {
	Generation
	// Calls and Answers have the times of the last writes, by the bucket's clock.
	Calls, Answers map[string]time.Time
	// Uploaded has the latest flush era that each node knew.
	Uploaded              map[string]uint32
	Decided, Acknowledged bool
}

func recoveriesOf(name string) string { return recoveriesDir + url.PathEscape(name) + "/" }

func (g Generation) recoveryKey(what string) string {
	return fmt.Sprintf("%s%08d-%s/%s", recoveriesOf(g.Name), g.Number, g.Cluster, what)
}

// Recoveries lists the generations of a name that have recovery objects, oldest first.
func Recoveries(ctx context.Context, b *Bucket, name string) (all []Recovery, err error) {
	err = list(ctx, b, recoveriesOf(name), false, func(o *blob.ListObject) error {
		dir, what, _ := strings.Cut(strings.TrimPrefix(o.Key, recoveriesOf(name)), "/")
		digits, cluster, _ := strings.Cut(dir, "-")
		number, err := strconv.ParseUint(digits, 10, 32)
		if err != nil {
			return nil
		}
		if g := (Generation{name, uint32(number), cluster}); len(all) == 0 || all[len(all)-1].Generation != g {
			all = append(all, Recovery{
				Generation: g, Calls: map[string]time.Time{}, Answers: map[string]time.Time{},
				Uploaded: map[string]uint32{},
			})
		}
		all[len(all)-1].add(what, o.ModTime)
		return nil
	})
	return all, err
}

func (r *Recovery) add(what string, written time.Time) {
	if node, ok := strings.CutPrefix(what, callsDir); ok {
		r.Calls[node] = written
	} else if node, ok := strings.CutPrefix(what, answersDir); ok {
		r.Answers[node] = written
	} else if name, ok := strings.CutPrefix(what, uploadedDir); ok {
		node, number, _ := strings.CutLast(name, "-")
		if era, err := strconv.ParseUint(number, 10, 32); err == nil && node != "" {
			r.Uploaded[node] = max(r.Uploaded[node], uint32(era))
		}
	}
	r.Decided, r.Acknowledged = r.Decided || what == decidedName, r.Acknowledged || what == acknowledgedName
}

// mark is the content of the objects of which only the name and the time of writing count.
type mark struct {
	Format int       `json:"format"`
	At     time.Time `json:"at"`
}

func (g Generation) mark(ctx context.Context, b *Bucket, what string) error {
	return putDocument(ctx, b, g.recoveryKey(what), mark{Format, b.Now()}, false)
}

// Call asks the generation's nodes to answer.
func (g Generation) Call(ctx context.Context, b *Bucket, node string) error {
	called, err := g.Called(ctx, b)
	if err == nil && !called { // not each time, because GCS allows one write a second to an object
		err = putFirst(ctx, b, g.recoveryKey(calledName), mark{Format, b.Now()})
	}
	if err != nil {
		return err
	}
	return g.mark(ctx, b, callsDir+node)
}

// Called reports, with one read, whether the generation may have calls.
func (g Generation) Called(ctx context.Context, b *Bucket) (bool, error) {
	_, err := get(ctx, b, g.recoveryKey(calledName))
	if missing(err) {
		return false, nil
	}
	return err == nil, err
}

// Answer shows that a node of the generation is running.
func (g Generation) Answer(ctx context.Context, b *Bucket, node string) error {
	return g.mark(ctx, b, answersDir+node)
}

// Decide writes d unless there is a decision already.
func (g Generation) Decide(ctx context.Context, b *Bucket, d Decision) error {
	d.Format = Format
	return putFirst(ctx, b, g.recoveryKey(decidedName), d)
}

// Decision reads the decision, which must exist.
func (g Generation) Decision(ctx context.Context, b *Bucket) (d Decision, err error) {
	err = document(ctx, b, g.recoveryKey(decidedName), &d)
	return d, err
}

// MarkUploaded records that a node has obeyed the decision.
func (g Generation) MarkUploaded(ctx context.Context, b *Bucket, node string, era uint32) error {
	return g.mark(ctx, b, fmt.Sprintf("%s%s-%d", uploadedDir, node, era))
}

// AcknowledgeLoss records that an operator knows of the generation's recovery.
func (g Generation) AcknowledgeLoss(ctx context.Context, b *Bucket) error {
	return g.mark(ctx, b, acknowledgedName)
}

// DropRollCall deletes the calls and answers that were last written before a time.
func (r Recovery) DropRollCall(ctx context.Context, b *Bucket, before time.Time) error {
	calls := slices.Collect(maps.Values(r.Calls))
	if len(calls) > 0 && slices.MaxFunc(calls, time.Time.Compare).Before(before) { // a new call writes it again
		if err := drop(ctx, b, r.recoveryKey(calledName)); err != nil {
			return err
		}
	}
	for dir, nodes := range map[string]map[string]time.Time{callsDir: r.Calls, answersDir: r.Answers} {
		for node, written := range nodes {
			if !written.Before(before) {
				continue
			}
			if err := drop(ctx, b, r.recoveryKey(dir+node)); err != nil {
				return err
			}
		}
	}
	return nil
}
