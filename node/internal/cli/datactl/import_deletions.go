package datactl

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"sync"
)

// origin is the memcached from which an import fills absent keys.
//
// While a proxy writes to both servers, add keeps the import from undoing a later write, with one exception: a key
// that is deleted between the import's read and its add is absent, and the add brings it back. So the import looks at
// the origin again after each add. A deletion that comes later still finds the record in the target, and removes it.
type origin struct {
	mu     sync.Mutex
	reader Reader
}

// followDeletions deletes from the target those of the written records whose keys the origin no longer has.
func (o *origin) followDeletions(ctx context.Context, target *conn, written []Record) error {
	gone, err := o.lacks(ctx, written)
	if err != nil || len(gone) == 0 {
		return err
	}
	keys := make([][]byte, len(gone))
	for i, r := range gone {
		keys[i] = r.Key
	}
	states, err := target.observe(ctx, keys, true)
	if err != nil {
		return err
	}
	tokens := map[string]string{}
	var unchanged []Record
	for i, r := range gone {
		if s := states[i]; s.exists() && s.digest == sha256.Sum256(r.Value) && s.flags == r.Flags {
			tokens[string(r.Key)], unchanged = s.token, append(unchanged, r)
		}
	}
	// A client may have stored the same value again. If it did so before the token was read, the origin has the key
	// now. If it does so later, the token no longer matches.
	if gone, err = o.lacks(ctx, unchanged); err != nil {
		return err
	}
	for _, r := range gone {
		err := target.retry(ctx, func() error { return target.deleteVersion(r.Key, tokens[string(r.Key)]) })
		if err != nil {
			return fmt.Errorf("cannot delete key %q, which memcached no longer has: %w", r.Key, err)
		}
	}
	return nil
}

// lacks returns the records whose keys have no value in the origin.
func (o *origin) lacks(ctx context.Context, records []Record) ([]Record, error) {
	absent := make(map[string]Record, len(records))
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
	return slices.Collect(maps.Values(absent)), nil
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
