package basefile

import "bytes"

// maxReadAhead is the most that a sequential reader adds to one read. A Cursor divides it among its runs.
const maxReadAhead = 256 << 10

// Cursor iterates over the records of a Set in key order. It is for one goroutine.
type Cursor struct {
	runs    []*runCursor // that have a record left
	current *runCursor
	// counts is kept if the cursor began with the first key.
	counts map[*File]*byteCount
}

// byteCount counts the bytes of a file that a cursor has passed.
type byteCount struct{ all, superseded int64 }

type runCursor struct {
	files        []*File // the first is being read
	reader       reader
	block        Block
	number, next int // of block in its file; of the next entry in block
	ahead, most  int
	key, enc     []byte
	count        *byteCount
}

// Seek returns a cursor at the first record whose key is greater than after.
func (s *Set) Seek(after []byte) (*Cursor, error) {
	c := &Cursor{}
	if s == nil {
		return c, nil
	}
	if len(after) == 0 {
		c.counts = map[*File]*byteCount{}
	}
	least := append(bytes.Clone(after), 0)
	for _, run := range s.runs {
		r := &runCursor{files: from(run, least), most: maxReadAhead / len(s.runs)}
		if len(r.files) == 0 {
			continue
		}
		f := r.files[0]
		if err := f.guard(func() { r.number = f.blockOf(least) }); err != nil {
			return nil, err
		}
		if err := r.load(); err != nil {
			return nil, err
		}
		r.next = r.block.search(least, r.reader.key[:])
		if ok, err := r.advance(); err != nil {
			return nil, err
		} else if ok {
			c.runs = append(c.runs, r)
		}
	}
	c.choose()
	return c, nil
}

// Record returns the current record and its file, which is nil at the end. The slices are valid until Next.
func (c *Cursor) Record() (key, enc []byte, f *File) {
	if c.current == nil {
		return nil, nil, nil
	}
	return c.current.key, c.current.enc, c.current.files[0]
}

// Next moves on. superseded says whether a newer write hides the current record. A cursor that passes all records
// updates File.Garbage from that.
func (c *Cursor) Next(superseded bool) error {
	r := c.current
	if c.counts != nil {
		if r.count == nil {
			r.count = &byteCount{}
			c.counts[r.files[0]] = r.count
		}
		n := int64(len(r.key) + len(r.enc))
		if r.count.all += n; superseded {
			r.count.superseded += n
		}
	}
	ok, err := r.advance()
	if err != nil {
		return err
	}
	if !ok {
		c.drop(r)
	}
	if c.choose(); c.current == nil {
		for f, t := range c.counts {
			f.garbage.Store(int32(1e6 * t.superseded / t.all))
		}
	}
	return nil
}

func (c *Cursor) drop(r *runCursor) {
	for i := range c.runs {
		if c.runs[i] == r {
			c.runs = append(c.runs[:i], c.runs[i+1:]...)
			return
		}
	}
}

func (c *Cursor) choose() {
	c.current = nil
	for _, r := range c.runs {
		if c.current == nil || bytes.Compare(r.key, c.current.key) < 0 {
			c.current = r
		}
	}
}

// load reads the block with r's number. Reads start small, because many scans end after a few records.
func (r *runCursor) load() (err error) {
	r.block, err = r.reader.block(r.files[0], r.number, r.ahead)
	r.next, r.ahead = 0, min(4*max(r.ahead, blockBytes), r.most)
	return err
}

// advance moves to the next record, and reports whether there is one.
func (r *runCursor) advance() (bool, error) {
	if r.next == r.block.Len() {
		if r.number++; r.number == r.files[0].blocks {
			if r.files, r.number, r.count = r.files[1:], 0, nil; len(r.files) == 0 {
				return false, nil
			}
		}
		if err := r.load(); err != nil {
			return false, err
		}
	}
	r.key, r.enc = r.block.entry(r.next, r.reader.key[:])
	r.next++
	return true, nil
}
