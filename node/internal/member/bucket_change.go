package member

import (
	"context"
	"errors"
	"fmt"
	"time"

	"kai/node/internal/bucket/generation"
	"kai/node/internal/data/cluster"
	"kai/node/internal/data/topology"
	"kai/node/internal/ops/api"
	"kai/node/internal/ops/query"
	"kai/node/ring"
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
}

func (m *Member) answerBucketLocation(context.Context, struct{}) (bucketLocation, error) {
	d := m.data.Load()
	failing := d == nil || d.Archiver == nil || d.Archiver.Status().LastError != ""
	return bucketLocation{URL: m.cfg.PublicBackupURL(), Failing: failing, Joined: d != nil}, nil
}

// awaitOwnBucket keeps a new node out of the cluster while it cannot reach a bucket that no member uses, although the
// members' bucket works. Its URL is then probably mistyped, and a group can abandon it only before it has replicas.
func (m *Member) awaitOwnBucket(ctx context.Context, f ring.Founding) error {
	slot, err := topology.StoredSlot(m.store, f, m.self)
	if err != nil || slot != topology.NoSlot || m.bucket == nil {
		return err
	}
	failure := m.probeBucket(ctx)
	if failure == nil {
		return nil
	}
	peer := m.peerWithOtherBucket(ctx)
	if peer == "" {
		return nil
	}
	defer m.Lifecycle.SetRefusal("")
	reason := fmt.Sprintf("this node does not join until it can reach its KAI_BACKUP_URL; "+
		"compare it with that of node %s", peer)
	m.log.Error(reason, "error", failure)
	for ; failure != nil && ctx.Err() == nil; failure = m.probeBucket(ctx) {
		m.Lifecycle.SetRefusal(fmt.Sprintf("%s: %v", reason, failure))
		cluster.Sleep(ctx, bucketProbeTimeout)
		m.bucket.Reopen()
	}
	return nil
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

// peerWithOtherBucket returns a member that backs up to another bucket, or nothing if any member has this node's URL.
func (m *Member) peerWithOtherBucket(ctx context.Context) (found ring.NodeID) {
	ctx, cancel := context.WithTimeout(ctx, bucketProbeTimeout)
	defer cancel()
	for _, peer := range query.AskAll[bucketLocation](ctx, m.Queries, topicBucket, struct{}{}) {
		switch {
		case peer.Err != nil || !peer.Value.Joined:
		case peer.Value.URL == m.cfg.PublicBackupURL():
			return ""
		case !peer.Value.Failing:
			found = peer.Node
		}
	}
	return found
}

// unsettledByBucket stops a rollout that is moving the nodes to a bucket which they cannot use, and after which nothing
// would be backed up. A bucket that fails for all nodes stops no rollout, and no replacement of a lost node. Only the
// node with the unusable bucket objects, so a node with the corrected URL settles.
func (m *Member) unsettledByBucket(ctx context.Context) (reason, message string) {
	if m.bucket == nil {
		return "", ""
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
		mayDiffer := peer.Node != m.self && peer.Value.URL != m.cfg.PublicBackupURL() // releases up to 0.5.0 do not say
		mayWork := peer.Err != nil || !peer.Value.Failing
		if mayDiffer && (wrong || mayWork) {
			return api.UnsettledBucket, fmt.Sprintf("this node cannot back up to its KAI_BACKUP_URL; "+
				"compare it with that of node %s: %v", peer.Node, err)
		}
	}
	return "", ""
}
