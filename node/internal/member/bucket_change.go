package member

import (
	"context"
	"errors"
	"fmt"
	"time"

	"kai/backup"
	"kai/node/console"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/cluster/query"
	"kai/node/internal/cluster/topology"
)

const (
	topicBucket = "bucket.location"
	// bucketChangeTimeout bounds each of the two steps of unsettledByBucket.
	bucketChangeTimeout = time.Second
	// bucketProbeTimeout bounds each step of awaitOwnBucket, and is also the pause between its attempts.
	bucketProbeTimeout = 5 * time.Second
)

// bucketLocation is the answer to topicBucket.
type bucketLocation struct {
	URL     string `json:"url"`
	Failing bool   `json:"failing"`
	Joined  bool   `json:"joined"`
	// Waits means that the node has restarted, and does not serve until its bucket has confirmed its generation.
	Waits bool `json:"waits"`
	// Answers means that a read has succeeded just now. Failing lags behind the start of an outage.
	Answers bool `json:"answers"`
}

// answerBucketLocation reads from the bucket. Only a node whose own bucket fails asks.
func (m *Member) answerBucketLocation(ctx context.Context, _ struct{}) (bucketLocation, error) {
	d := m.data.Load()
	l := bucketLocation{URL: m.cfg.PublicBackupURL(), Joined: d != nil, Waits: m.unconfirmed.Load()}
	l.Failing = d == nil || d.Archiver == nil || d.Archiver.Status().LastError != ""
	if !l.Failing {
		ctx, cancel := context.WithTimeout(ctx, bucketChangeTimeout/2)
		defer cancel()
		_, err := m.own(d.Founding).Ended(ctx)
		l.Answers = err == nil
	}
	return l, nil
}

// awaitOwnBucket keeps a new node out of the cluster while it could not take part in backups. A group can abandon a
// node with a mistyped URL or another key only before that node has replicas.
func (m *Member) awaitOwnBucket(ctx context.Context, f ring.Founding) error {
	slot, err := topology.StoredSlot(m.store, f, m.self)
	if err != nil || slot != topology.NoSlot || m.bucket == nil || m.membership.Provisional() {
		return err
	}
	defer m.Lifecycle.SetRefusal("")
	for ; ctx.Err() == nil; beat.Sleep(ctx, bucketProbeTimeout) {
		reason, failure := m.whyNotJoin(ctx)
		if reason == "" {
			break
		}
		if m.Lifecycle.Facts().Refusal != reason {
			m.log.Error(reason, "error", failure)
			m.Lifecycle.SetRefusal(reason)
		}
		m.bucket.Reopen()
	}
	return nil
}

// whyNotJoin passes over a bucket that fails if the members show that this node's URL is not to blame.
func (m *Member) whyNotJoin(ctx context.Context) (reason string, failure error) {
	if conflict := m.keyConflict(); conflict != "" {
		return "this node does not join, because " + conflict, errors.New("another backup key")
	}
	if failure = m.probeBucket(ctx); failure == nil {
		return "", nil
	}
	if doubt := m.doubtAboutBucket(ctx); doubt != "" {
		return "this node does not join while it cannot reach its KAI_BACKUP_URL, " + doubt, failure
	}
	return "", nil
}

func (m *Member) keyConflict() string {
	return archive.KeyConflict(m.self, archive.Tag(BucketOptions(m.cfg)), m.membership.View().Nodes)
}

// opensNewestSnapshot tells which of two nodes with different keys has the right one.
func (m *Member) opensNewestSnapshot(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, bucketChangeTimeout)
	defer cancel()
	archiver := m.Data().Archiver
	name := archiver.NewestName()
	b, err := m.bucket.Get(ctx)
	if name == "" || err != nil {
		return false
	}
	manifest, err := backup.Open(ctx, b, name)
	return err == nil && manifest.Key == archiver.WriteKey()
}

// probeBucket returns nil if the bucket answers. It need not have the cluster yet, which may be moving there.
func (m *Member) probeBucket(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, bucketProbeTimeout)
	defer cancel()
	if _, err := m.bucket.Get(ctx); !errors.Is(err, generation.ErrWrongBucket) {
		return err
	}
	return nil
}

// doubtAboutBucket compares this node's URL with those of the members. It returns nothing if one has the same URL, or
// if all that answer serve without a working bucket.
func (m *Member) doubtAboutBucket(ctx context.Context) (doubt string) {
	ctx, cancel := context.WithTimeout(ctx, bucketProbeTimeout)
	defer cancel()
	answered := false
	for _, peer := range query.AskAll[bucketLocation](ctx, m.Queries, topicBucket, struct{}{}) {
		switch {
		case peer.Err != nil || !peer.Value.Joined && !peer.Value.Waits:
			continue
		case peer.Value.URL == m.cfg.PublicBackupURL():
			return ""
		case !peer.Value.Failing || peer.Value.Waits:
			doubt = fmt.Sprintf("which differs from that of node %s", peer.Node)
		}
		answered = true
	}
	if !answered {
		return "and no member answers"
	}
	return doubt
}

// unsettledByBucket stops a rollout that is moving the nodes to a bucket which they cannot use, and after which nothing
// would be backed up. A bucket that fails for all nodes stops no rollout, and no replacement of a lost node. Only the
// node with the unusable bucket objects, so a node with the corrected URL settles.
func (m *Member) unsettledByBucket(ctx context.Context) (reason, message string) {
	if m.bucket == nil {
		return "", ""
	}
	if conflict := m.keyConflict(); conflict != "" && !m.opensNewestSnapshot(ctx) {
		return console.UnsettledBucket, "this node cannot back up, because " + conflict
	}
	opening, cancel := context.WithTimeout(ctx, bucketChangeTimeout)
	defer cancel()
	_, err := m.bucket.Get(opening) // it sends no request while the bucket works
	if err == nil {
		return "", ""
	}
	asking, cancel := context.WithTimeout(ctx, bucketChangeTimeout)
	defer cancel()
	wrong := errors.Is(err, generation.ErrWrongBucket)
	for _, peer := range query.AskAll[bucketLocation](asking, m.Queries, topicBucket, struct{}{}) {
		mayDiffer := peer.Node != m.self && peer.Value.URL != m.cfg.PublicBackupURL() // or it has not answered
		mayWork := peer.Err != nil || !peer.Value.Failing
		worksThere := peer.Node != m.self && peer.Value.Answers && !wrong
		if mayDiffer && (wrong || mayWork) || worksThere {
			return console.UnsettledBucket, fmt.Sprintf("this node cannot back up to its KAI_BACKUP_URL; "+
				"compare it and the credentials with those of node %s: %v", peer.Node, err)
		}
	}
	return "", ""
}
