package member

import (
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/cluster"
)

// newestCutMeta holds Unix nanoseconds in decimal.
const newestCutMeta = "newest cut"

// newestCut keeps on the disk the cut of the newest snapshot that has allowed purges, in whichever bucket.
type newestCut struct {
	meta    cluster.Meta
	unsaved atomic.Bool // the disk has refused the last write

	mu  sync.Mutex
	cut time.Time
}

func loadNewestCut(meta cluster.Meta) (*newestCut, error) {
	n := &newestCut{meta: meta}
	stored, err := meta.Meta(newestCutMeta)
	if err == nil && len(stored) > 0 {
		var nanos int64
		nanos, err = strconv.ParseInt(string(stored), 10, 64)
		n.cut = time.Unix(0, nanos)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the time of the newest snapshot from the data directory: %w", err)
	}
	return n, nil
}

// remember does not wait for the disk. The store commits in order, so cut is durable before any purge that it allows.
func (n *newestCut) remember(cut time.Time) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if cut.After(n.cut) {
		n.cut = cut
	} else if !n.unsaved.Swap(false) {
		return
	}
	saved := cluster.CommitFunc(func(err error) { n.unsaved.Store(err != nil) })
	n.meta.PutMeta(newestCutMeta, strconv.AppendInt(nil, n.cut.UnixNano(), 10), saved)
}
