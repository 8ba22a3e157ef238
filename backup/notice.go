package backup

import (
	"context"
	"time"
)

// noticeKey names an object that commands rewrite after a change that the nodes should see soon. Idle nodes read it
// instead of listing, which costs twelve times as much. It is only a hint, because a command goes on if it cannot write
// it.
const noticeKey = "notice"

// Notify asks the nodes to poll the bucket. A failure only delays that, so it is not reported.
func Notify(ctx context.Context, b *Bucket) {
	_ = putDocument(ctx, b.Unlimited(), noticeKey, mark{Format, b.Now()}, false)
}

// LastNotice returns the time of the last Notify by its caller's clock, or the zero time.
func LastNotice(ctx context.Context, b *Bucket) (time.Time, error) {
	m, err := optionalDocument[mark](ctx, b, noticeKey)
	if m == nil {
		return time.Time{}, err
	}
	return m.At, err
}
