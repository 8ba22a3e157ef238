package memcache

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"math"
	"strconv"
	"strings"
	"time"

	"kai/node/record"
)

// Item describes a key that has a value.
type Item struct {
	Key   []byte
	CAS   record.Version
	Flags uint32
	// Expiry is in Unix seconds; 0 means never.
	Expiry uint32
	// Size is the length of the value.
	Size    int
	Written time.Time
}

// Lister lists the keys of a Store.
type Lister interface {
	// List calls visit with pages of items, which may be empty, in no particular order. It ends with visit's first
	// error. The items are valid until visit returns.
	List(ctx context.Context, visit func([]Item) error) error
	// Count estimates the number of items and the bytes of their keys and values. It does not block.
	Count() (items, bytes uint64)
}

const (
	// itemClass is the one slab class that all items are reported in, and numClasses the number that memcached has.
	itemClass  = 1
	numClasses = 64
	// maxDumps bounds the listings under way, each of which holds a page from every replica of a quorum.
	maxDumps = 16

	lineDumpBusy = "BUSY currently processing crawler request\r\n"
	lineBadClass = "BADCLASS invalid class id\r\n"
)

// errDumpDone ends a listing that has reached its limit or lost its client.
var errDumpDone = errors.New("dump ended")

// crawler is lru_crawler metadump|mgdump <classes>. It runs with an empty batch, like stats.
func (c *conn) crawler(words [][]byte) {
	lister := c.server.opt.Lister
	if lister == nil || len(words) != 2 || string(words[0]) != "metadump" && string(words[0]) != "mgdump" {
		c.unsupported(lineError)
		return
	}
	format, end := appendMetadump, lineEnd
	if string(words[0]) == "mgdump" {
		format, end = appendMgdump, "EN\r\n"
	}
	switch wanted, ok := selectsItems(words[1]); {
	case !ok:
		c.say(lineBadClass, false)
	case !wanted:
		c.say(end, false)
	default:
		c.dump(lister, format, 0, end)
	}
}

// selectsItems parses all, hash or a list of slab classes, and reports whether it includes itemClass.
func selectsItems(classes []byte) (wanted, ok bool) {
	if string(classes) == "all" || string(classes) == "hash" {
		return true, true
	}
	for text := range bytes.FieldsFuncSeq(classes, func(r rune) bool { return r == ',' }) {
		class, ok := parseUint(text, math.MaxUint32)
		if !ok || class == 0 || class >= numClasses {
			return false, false
		}
		wanted = wanted || class == itemClass
	}
	return wanted, true
}

// cachedump is stats cachedump <class> <limit>. Unlike memcached's, its reply has no size limit.
func (c *conn) cachedump(words [][]byte) {
	lister := c.server.opt.Lister
	if lister == nil {
		c.unsupported(lineError)
		return
	}
	if len(words) < 2 {
		c.say("CLIENT_ERROR bad command line\r\n", false)
		return
	}
	class, classOK := parseUint(words[0], math.MaxUint32)
	limit, limitOK := parseUint(words[1], math.MaxUint32)
	switch {
	case !classOK || !limitOK:
		c.say(lineBadFormat, false)
	case class >= numClasses:
		// memcdump counts up until it gets this reply, so it is no refusal.
		c.out = append(c.out, "CLIENT_ERROR Illegal slab id\r\n"...)
	case class != itemClass:
		c.say(lineEnd, false)
	default:
		c.dump(lister, appendCachedump, limit, lineEnd)
	}
}

// dump writes a line for each item, up to limit lines unless that is 0, and then end. If the listing fails, an error
// line takes the place of end.
func (c *conn) dump(lister Lister, format func([]byte, *Item) []byte, limit uint64, end string) {
	c.awaitStore()
	defer c.server.dumps.Add(-1)
	if c.server.dumps.Add(1) > maxDumps {
		c.say(lineDumpBusy, false)
		return
	}
	var lines uint64
	flushed := time.Now()
	err := lister.List(c.owner.ctx, func(items []Item) error {
		if c.access != nil {
			c.renewLogin()
			if c.phase.ending() {
				return errDumpDone
			}
		}
		for i := range items {
			if c.restricted != nil && !c.restricted.Covers(items[i].Key) {
				continue
			}
			before := len(c.out)
			if c.out = format(c.out, &items[i]); len(c.out) == before {
				continue
			}
			if lines++; lines == limit || len(c.out) >= flushAt && !c.flushDump() {
				return errDumpDone
			}
		}
		if time.Since(flushed) >= slow {
			if flushed = time.Now(); !c.flushDump() {
				return errDumpDone
			}
		}
		return nil
	})
	switch {
	case c.phase.ending():
	case err == nil || errors.Is(err, errDumpDone):
		c.say(end, false)
	case c.owner.ctx.Err() != nil:
		c.say(lineShuttingDown, false)
	default:
		c.say("SERVER_ERROR listing incomplete: "+strings.Join(strings.Fields(err.Error()), " ")+"\r\n", false)
	}
}

// flushDump writes the reply buffer and reports whether anybody still reads it.
func (c *conn) flushDump() bool {
	if !c.flush() {
		c.phase.on(eventClose)
	}
	return !c.phase.ending() && c.socket.writeErr == nil
}

func appendMetadump(dst []byte, item *Item) []byte {
	const hex = "0123456789ABCDEF"
	dst = append(dst, "key="...)
	for _, b := range item.Key {
		if 'a' <= b|0x20 && b|0x20 <= 'z' || '0' <= b && b <= '9' || strings.IndexByte("-._~", b) >= 0 {
			dst = append(dst, b)
		} else {
			dst = append(dst, '%', hex[b>>4], hex[b&15])
		}
	}
	expiry := int64(item.Expiry)
	if expiry == 0 {
		expiry = -1
	}
	dst = strconv.AppendInt(append(dst, " exp="...), expiry, 10)
	dst = strconv.AppendInt(append(dst, " la="...), item.Written.Unix(), 10)
	dst = strconv.AppendUint(append(dst, " cas="...), uint64(item.CAS), 10)
	dst = strconv.AppendInt(append(dst, " fetch=no cls=1 size="...), int64(len(item.Key)+item.Size), 10)
	dst = strconv.AppendUint(append(dst, " flags="...), uint64(item.Flags), 10)
	return append(dst, '\n')
}

func appendMgdump(dst []byte, item *Item) []byte {
	dst = append(dst, "mg "...)
	if isTextKey(item.Key) {
		return append(append(dst, item.Key...), "\r\n"...)
	}
	return append(base64.StdEncoding.AppendEncode(dst, item.Key), " b\r\n"...)
}

// appendCachedump omits binary keys, as memcached does.
func appendCachedump(dst []byte, item *Item) []byte {
	if !isTextKey(item.Key) {
		return dst
	}
	dst = append(append(dst, "ITEM "...), item.Key...)
	dst = strconv.AppendInt(append(dst, " ["...), int64(item.Size), 10)
	dst = strconv.AppendUint(append(dst, " b; "...), uint64(item.Expiry), 10)
	return append(dst, " s]\r\n"...)
}

// isTextKey reports whether key has no space and no control character.
func isTextKey(key []byte) bool {
	for _, b := range key {
		if b <= ' ' || b == 0x7f {
			return false
		}
	}
	return true
}

// statsItems reports all items as one slab class, from which tools learn what to pass to stats cachedump.
func (c *conn) statsItems() {
	lister := c.server.opt.Lister
	if lister == nil {
		return
	}
	items, size := lister.Count()
	if items == 0 {
		return
	}
	c.stat("items:1:number", strconv.FormatUint(items, 10))
	c.stat("items:1:age", "0")
	c.stat("items:1:mem_requested", strconv.FormatUint(size, 10))
	for _, name := range [...]string{"evicted", "evicted_nonzero", "evicted_time", "outofmemory"} {
		c.stat("items:1:"+name, "0")
	}
}
