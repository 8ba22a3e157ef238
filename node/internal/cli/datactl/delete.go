package datactl

import (
	"bytes"
	"context"
	"errors"
	"time"
)

// deleteKeys is the number of deletions in one pipeline, which a node runs concurrently.
const deleteKeys = 128

// Matching calls yield with each key that starts with prefix, at a pace that keeps the server's latency budget. Unlike
// Keys, it fails with ErrDenied unless the user has access to all such keys.
func (s Server) Matching(ctx context.Context, prefix string, yield func(key []byte) error) error {
	p, err := s.newPacer(ctx, prefix)
	if err != nil {
		return err
	}
	defer p.stop()
	return s.matching(ctx, p, prefix, func(l listed) error { return yield(l.key) })
}

func (s Server) matching(ctx context.Context, p *pacer, prefix string, yield func(listed) error) error {
	return s.list(ctx, "", func(l listed) error {
		if err := p.spend(ctx, listCost); err != nil || !bytes.HasPrefix(l.key, []byte(prefix)) {
			return err
		}
		return yield(l)
	})
}

// AnnounceDeletion has the server audit a deletion of so many keys, and returns the time for a restore that undoes it.
// That is empty if the server lacks the command, as memcached does.
func (s Server) AnnounceDeletion(ctx context.Context, prefix string, keys int64) (restoreTime string, err error) {
	c, err := s.dial(ctx)
	if err != nil {
		return "", err
	}
	defer c.close()
	err = c.retry(ctx, func() error {
		line, err := c.ask("kai_audit delete_prefix %s %d", encode([]byte(prefix)), keys)
		if err != nil || string(line) == "ERROR" {
			return err
		}
		text := string(bytes.TrimPrefix(line, []byte("OK ")))
		if _, err := time.Parse(time.RFC3339, text); err != nil {
			return &ReplyError{string(line)}
		}
		restoreTime = text
		return nil
	})
	return restoreTime, err
}

// DeletePrefix deletes the keys that Matching finds, and returns their number, also after an error. It holds one
// pipeline of keys at a time. A deletion whose reply is lost is repeated, but not counted.
func (s Server) DeletePrefix(ctx context.Context, prefix string, progress func(deleted int64)) (int64, error) {
	p, err := s.newPacer(ctx, prefix)
	if err != nil {
		return 0, err
	}
	defer p.stop()
	c := s.unconnected()
	defer c.close()
	list := func(yield func(listed) error) error { return s.matching(ctx, p, prefix, yield) }
	d := deleter{conn: c}
	flush := func() error {
		if err := p.spend(ctx, len(d.keys)*deleteCost); err != nil {
			return err
		}
		err := c.retry(ctx, d.send)
		progress(d.deleted)
		return err
	}
	for {
		before := d.deleted
		var failure error
		err := s.pipe(list, func(l listed) error {
			if d.keys = append(d.keys, l.key); len(d.keys) == deleteKeys {
				failure = flush()
			}
			return failure
		})
		if err == nil {
			err = flush()
			return d.deleted, err
		}
		// A long listing may lose its node. The next one has only the keys that are left.
		if failure != nil || !temporary(err) || d.deleted == before {
			return d.deleted, err
		}
		d.keys = nil
	}
}

// deleter deletes keys in pipelines.
type deleter struct {
	conn    *conn
	keys    [][]byte
	deleted int64
}

// send deletes d.keys, and leaves in it those that must be repeated.
func (d *deleter) send() (failure error) {
	for _, key := range d.keys {
		d.conn.writeDelete(key)
	}
	if err := d.conn.w.Flush(); err != nil {
		return err
	}
	var again [][]byte
	for i, key := range d.keys {
		switch err := d.conn.readDeleted(); {
		case err == nil:
			d.deleted++
			d.conn.progressed = true
		case errors.Is(err, ErrNotFound):
			d.conn.progressed = true
		case temporary(err) && errors.As(err, new(*ReplyError)):
			again, failure = append(again, key), err
		default:
			d.keys = append(again, d.keys[i:]...)
			return err
		}
	}
	d.keys = again
	return failure
}
