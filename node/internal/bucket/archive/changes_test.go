package archive

import (
	"context"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
)

func (r *testReplica) Changes(_ context.Context, _ ring.Partition, since []message.Question,
	_ func(message.Change, []byte) error, _ func() error) (unknown []int, _ error) {
	for _, q := range since {
		unknown = append(unknown, q.Leaf)
	}
	return unknown, nil
}

func (r *testReplica) OwnChanges(ctx context.Context, p ring.Partition, since []message.Question,
	yield func(message.Change, []byte) error, pause func() error) ([]int, error) {
	return r.Changes(ctx, p, since, yield, pause)
}
