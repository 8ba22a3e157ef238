package datactl

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"sync"
)

// origin is the memcached from which an import fills absent keys.
//
// While a proxy writes to both servers, add keeps the import from undoing a later write, with one exception: a key
// that is deleted between the import's read and its add is absent, and the add brings it back. So the import looks at
// the origin again after each add. A deletion that comes later still finds the record in the target, and removes it.
//
// The import knows its own record only by the cas token in the reply to its add. An equal value proves nothing, because
// a client may have stored it. If that reply is lost, the record stays, and a comparison finds it.
type origin struct {
	mu     sync.Mutex
	reader Reader
}

// added is a record that the import has stored.
type added struct {
	Record
	token string
}

// followDeletions deletes from the target those of the records whose keys the origin no longer has.
func (o *origin) followDeletions(ctx context.Context, target *conn, records []added) error {
	gone, err := o.lacks(ctx, records)
	if err != nil {
		return err
	}
	for _, r := range gone {
		if r.Expires != 0 && r.Expires <= target.server.now()+expirySlack {
			continue // it expires in the target too, unless a client has touched it there, which keeps the token
		}
		if err := target.retry(ctx, func() error { return target.deleteVersion(r.Key, r.token) }); err != nil {
			return fmt.Errorf("cannot delete key %q, which memcached no longer has: %w", r.Key, err)
		}
	}
	return nil
}

// lacks returns the records whose keys have no value in the origin.
func (o *origin) lacks(ctx context.Context, records []added) (map[string]added, error) {
	absent := make(map[string]added, len(records))
	for _, r := range records {
		absent[string(r.Key)] = r
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	err := o.reader.Get(ctx, maps.Keys(absent), func(r Record) error {
		delete(absent, string(r.Key))
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("cannot check %s for deleted keys: %w", o.reader.conn.server.Addr, err)
	}
	return absent, nil
}

// deleteVersion deletes a key if it still has the given cas token.
func (c *conn) deleteVersion(key []byte, token string) error {
	line, err := c.ask("md %s C%s", metaKey(key), token)
	if err != nil {
		return err
	}
	switch word, _, _ := bytes.Cut(line, []byte(" ")); string(word) {
	case "HD", "NF", "EX":
		return nil
	}
	return &ReplyError{string(line)}
}
