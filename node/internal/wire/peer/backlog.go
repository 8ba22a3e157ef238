package peer

import (
	"sync/atomic"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/wire/message"
)

// backlog is what a link knows of its peer's store.
type backlog struct {
	since  atomic.Int64 // when the peer reported a backlog, by clock.Now; 0: it has none
	probed atomic.Int64 // when it was last asked whether that has ended
}

// Backlog returns for how long the peer has been asking bulk writers to wait, or 0 if it does not. An unhealthy peer
// never does. While there is a backlog, calling Backlog asks the peer for news, once a Tick.
func (c *Client) Backlog() time.Duration {
	if !c.Healthy() {
		return 0
	}
	return max(c.link.Load().backlogFor(), c.bulkLink().backlogFor())
}

// backlogFor is Backlog for one link, which may be nil.
func (l *link) backlogFor() time.Duration {
	if l == nil {
		return 0
	}
	since := l.backlog.since.Load()
	if since == 0 {
		return 0
	}
	now, probed := int64(clock.Now()), l.backlog.probed.Load()
	if now-probed >= int64(l.c.opts.Tick) && l.backlog.probed.CompareAndSwap(probed, now) {
		l.ping(now)
	}
	return time.Duration(max(now-since, 1))
}

// heard takes a typeBacklog frame that was read at now.
func (b *backlog) heard(h message.Head, now int64) {
	if h.ID == 0 {
		b.since.Store(0)
	} else {
		b.since.Store(max(now, 1))
	}
}

// appendBacklog tells the peer if the backlog has begun or ended since it was last told. It precedes every reply and
// pong, so a coordinator knows before the reply lets it send more. out.mu is held.
func (x *session) appendBacklog(dst []byte) []byte {
	backlogged := x.s.opts.Backlogged
	if backlogged == nil || backlogged() == x.toldBacklog {
		return dst
	}
	var id uint64
	if x.toldBacklog = !x.toldBacklog; x.toldBacklog {
		id = 1
	}
	x.out.frames++
	return message.AppendControl(dst, typeBacklog, id, nil)
}
