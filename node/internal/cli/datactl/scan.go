package datactl

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"net/url"
	"strconv"
	"strings"
)

// fetchKeys is the number of keys in one get. Its values are passed on one at a time.
const fetchKeys = 256

// listed is a line of a key listing.
type listed struct {
	key     []byte
	expires int64
	cas     string
	size    int64
	// anyVersion means that the key does not come from a listing, so expires and cas are unknown.
	anyVersion bool
}

// Keys calls yield with each live key that starts with prefix, in no particular order. Keys that are written or
// deleted meanwhile may be missing.
func (s Server) Keys(ctx context.Context, prefix string, yield func(key []byte) error) error {
	return s.list(ctx, prefix, func(l listed) error { return yield(l.key) })
}

// list calls yield with each key that starts with prefix. After Greet, a memcached's listing is read to its end first:
// while it waits for its reader, memcached before 1.6.19 holds a lock that blocks applications, and later releases
// neither grow their hash table nor reclaim expired items.
func (s Server) list(ctx context.Context, prefix string, yield func(listed) error) error {
	if !s.isMemcached() {
		return s.stream(ctx, prefix, yield)
	}
	return spool(func(keep func(listed) error) error { return s.stream(ctx, prefix, keep) }, func(l listed) error {
		if ctx.Err() != nil || isMoveKey(l.key) {
			return context.Cause(ctx)
		}
		return yield(l)
	})
}

// stream is list while the server sends the listing. The server waits for yield.
func (s Server) stream(ctx context.Context, prefix string, yield func(listed) error) error {
	c, err := s.dial(ctx)
	if err != nil {
		return err
	}
	defer c.close()
	var line []byte
	err = c.retry(ctx, func() (err error) {
		// memcached's "all" misses keys that move between its lists meanwhile, but early releases have no "hash".
		for _, classes := range []string{"hash", "all"} {
			line, err = c.ask("lru_crawler metadump %s", classes)
			if err == nil && string(line) == "OK" { // recent releases of memcached acknowledge the command first
				line, err = c.line()
			}
			if err != nil {
				return err
			}
			if bytes.HasPrefix(line, []byte("key=")) || string(line) == "END" {
				return nil
			}
			if err = (&ReplyError{string(line)}); temporary(err) || !refusesCommand(line) {
				return err
			}
			if s.exactListing {
				return fmt.Errorf("%w; a comparison needs a Kai cluster, and memcached 1.6.10 or later "+
					"without -X", err)
			}
		}
		return fmt.Errorf("%w; listing needs a Kai cluster, or memcached 1.4.31 or later without -X", err)
	})
	for ; err == nil && string(line) != "END"; line, err = c.line() {
		l, err := parseListed(line)
		if bytes.LastIndex(line, []byte("key=")) > 0 { // a part of one line, followed by another; see confirmEnd
			err = &ReplyError{string(line)}
		}
		if err != nil {
			return fmt.Errorf("the listing of %s is incomplete: %w", s.Addr, err)
		}
		if bytes.HasPrefix(l.key, []byte(prefix)) {
			if err := yield(l); err != nil {
				return err
			}
		}
	}
	if err == nil && s.isMemcached() {
		err = c.confirmEnd()
	}
	if err != nil {
		return fmt.Errorf("cannot list the keys of %s: %w", s.Addr, cause(ctx, err))
	}
	return nil
}

// confirmEnd checks that nothing follows the END of a listing. If its reader stalls for a second, memcached 1.6.38
// loses track of its output buffer: it sends a part of it again, or writes END over the start of the unsent lines.
func (c *conn) confirmEnd() error {
	line, err := c.ask("version")
	if err == nil && !bytes.HasPrefix(line, []byte("VERSION ")) {
		return errors.New("the listing is incomplete, because more data follows its end; run the command again")
	}
	return err
}

// refusesCommand reports whether a reply means that the server does not know or allow the command.
func refusesCommand(line []byte) bool {
	return bytes.HasPrefix(line, []byte("ERROR")) || bytes.HasPrefix(line, []byte("CLIENT_ERROR")) ||
		bytes.HasPrefix(line, []byte("BADCLASS"))
}

// cause prefers the reason for a cancellation to the failure that it produced.
func cause(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

func parseListed(line []byte) (l listed, err error) {
	for field := range strings.SplitSeq(string(line), " ") {
		switch name, value, _ := strings.Cut(field, "="); name {
		case "key":
			value, err = url.PathUnescape(value)
			l.key = []byte(value)
		case "exp":
			l.expires, err = strconv.ParseInt(value, 10, 64)
			l.expires = max(l.expires, 0)
		case "size":
			l.size, err = strconv.ParseInt(value, 10, 64)
		case "cas":
			l.cas = value
		}
		if err != nil {
			break
		}
	}
	if err != nil || len(l.key) == 0 {
		return l, &ReplyError{string(line)}
	}
	return l, nil
}

// Records calls yield with each live record whose key starts with prefix. Each is a state that its key had during the
// call; together they are no snapshot. Expiry times follow the server's clock. The record belongs to yield.
// After Greet, no record relies on one replica.
func (s Server) Records(ctx context.Context, prefix string, yield func(Record) error) error {
	c := s.unconnected()
	defer c.close()
	f := fetcher{conn: c, yield: yield, plain: map[string]listed{}}
	list := func(yield func(listed) error) error { return s.list(ctx, prefix, yield) }
	err := s.pipe(list, func(l listed) error {
		if f.add(l); len(f.plain)+len(f.single) < fetchKeys {
			return nil
		}
		return c.retry(ctx, f.fetch)
	})
	if err != nil {
		return err
	}
	return c.retry(ctx, f.fetch)
}

// Reader reads given keys over one connection.
type Reader struct{ conn *conn }

// Reader connects to the server. The connection ends with ctx, or with Close.
func (s Server) Reader(ctx context.Context) (Reader, error) {
	c, err := s.dial(ctx)
	return Reader{c}, err
}

// Close ends the connection.
func (r Reader) Close() { r.conn.close() }

// Get calls yield with the record of each key that has one. Record.Expires is not reliable.
func (r Reader) Get(ctx context.Context, keys iter.Seq[string], yield func(Record) error) error {
	f := fetcher{conn: r.conn, yield: yield, plain: map[string]listed{}}
	for key := range keys {
		f.add(listed{key: []byte(key), anyVersion: true})
	}
	return r.conn.retry(ctx, f.fetch)
}

// fetcher reads the values of listed keys. A key leaves it once yielded, so that a retry repeats none.
type fetcher struct {
	conn   *conn
	yield  func(Record) error
	plain  map[string]listed
	single []listed // keys that need a meta command
}

func (f *fetcher) add(l listed) {
	if needsBase64(l.key) || f.conn.server.peeks() {
		f.single = append(f.single, l)
	} else {
		f.plain[string(l.key)] = l
	}
}

func (f *fetcher) fetch() error {
	if f.conn.server.peeks() {
		return f.peek()
	}
	if err := f.conn.requireQuorum(); err != nil {
		return err
	}
	if err := f.fetchPlain(); err != nil {
		return err
	}
	return f.fetchSingle(len(f.single), func(l listed) (Record, error) { return f.conn.metaGet(l.key, l.expires) })
}

// fetchSingle reads the first n keys of f.single with get.
func (f *fetcher) fetchSingle(n int, get func(listed) (Record, error)) error {
	for ; n > 0; n, f.single, f.conn.progressed = n-1, f.single[1:], true {
		l := f.single[0]
		r, err := get(l)
		switch {
		case errors.Is(err, ErrNotFound):
			continue
		case err != nil:
			return fmt.Errorf("key %q: %w", l.key, err)
		}
		if err := f.yield(r); err != nil {
			return err
		}
	}
	return nil
}

func (f *fetcher) fetchPlain() error {
	if len(f.plain) == 0 {
		return nil
	}
	var keys strings.Builder
	for key := range f.plain {
		keys.WriteString(" " + key)
	}
	line, err := f.conn.ask("gets%s", keys.String())
	for ; err == nil && string(line) != "END"; line, err = f.conn.line() {
		words := bytes.Split(line, []byte(" "))
		if len(words) != 5 || string(words[0]) != "VALUE" {
			return &ReplyError{string(line)}
		}
		l, asked := f.plain[string(words[1])]
		flags, err := strconv.ParseUint(string(words[2]), 10, 32)
		if err != nil || !asked {
			return &ReplyError{string(line)}
		}
		rewritten := !l.anyVersion && l.cas != string(words[4])
		value, err := f.conn.block(line, words[3])
		if err != nil {
			return err
		}
		delete(f.plain, string(l.key))
		f.conn.progressed = true
		if rewritten { // the listed expiry belongs to another value
			l.expires = 0
			f.single = append(f.single, l)
		} else if err := f.yield(Record{Key: l.key, Value: value, Flags: uint32(flags), Expires: l.expires}); err != nil {
			return err
		}
	}
	if err != nil {
		return err
	}
	clear(f.plain) // the rest were deleted or have expired
	return nil
}
