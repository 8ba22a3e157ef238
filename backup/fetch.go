package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"sync"
)

const (
	// fetchSize bounds one ranged read, unless a single frame is larger.
	fetchSize = 4 << 20
	// fetchWindow and fetchRequests bound the reads that one reader has in flight or has not consumed yet.
	fetchWindow   = 2 * fetchSize
	fetchRequests = 16
)

// runs groups the numbers of refs whose frames lie close enough together for one read.
func runs(refs []Ref) (all [][]int) {
	order := make([]int, len(refs))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(i, j int) int {
		a, b := refs[i], refs[j]
		return cmp.Or(slices.Compare(a.Pack[:], b.Pack[:]), cmp.Compare(a.Offset, b.Offset))
	})
	for len(order) > 0 {
		first, k := refs[order[0]], 1
		end := first.Offset + first.Length
		for ; k < len(order); k++ {
			f := refs[order[k]]
			if f.Pack != first.Pack || f.Offset > end+fetchSize/16 || f.Offset+f.Length-first.Offset > fetchSize {
				break
			}
			end = max(end, f.Offset+f.Length)
		}
		all = append(all, order[:k])
		order = order[k:]
	}
	return all
}

// span returns the size of the read for a run, including the gaps between its frames.
func span(refs []Ref, run []int) (size int64) {
	for _, i := range run {
		size = max(size, refs[i].Offset+refs[i].Length-refs[run[0]].Offset)
	}
	return size
}

// storedFrame is a frame as the bucket holds it, or the reason why it could not be read.
type storedFrame struct {
	frame []byte
	err   error
}

// stored holds frames in the order of their refs.
type stored []storedFrame

// prefetched holds frames that were read before they were needed.
type prefetched map[Ref]storedFrame

func (p prefetched) has(refs []Ref, run []int) bool {
	return !slices.ContainsFunc(run, func(i int) bool {
		_, ok := p[refs[i]]
		return !ok
	})
}

// fetchedRun is the result of reading a run.
type fetchedRun struct {
	run    []int
	frames stored
	bytes  int64 // read from the bucket
}

// fetchRun reads a run. If its pack is truncated, it still returns the frames that are left.
func fetchRun(ctx context.Context, b *Bucket, refs []Ref, run []int, have prefetched) fetchedRun {
	r := fetchedRun{run: run, frames: make(stored, len(run))}
	if have.has(refs, run) {
		for k, i := range run {
			r.frames[k] = have[refs[i]]
		}
		return r
	}
	if frames := b.copy.read(refs, run); frames != nil {
		return fetchedRun{run: run, frames: frames}
	}
	first := refs[run[0]]
	content, err := getRange(ctx, b, packKey(first.Pack), first.Offset, span(refs, run))
	if half := len(run) / 2; errors.Is(err, ErrDamaged) && half > 0 {
		x, y := fetchRun(ctx, b, refs, run[:half], nil), fetchRun(ctx, b, refs, run[half:], nil)
		return fetchedRun{run, append(x.frames, y.frames...), x.bytes + y.bytes}
	}
	for k, i := range run {
		if r.frames[k].err = err; err == nil {
			r.frames[k].frame = content[refs[i].Offset-first.Offset:][:refs[i].Length]
		}
	}
	r.bytes = int64(len(content))
	return r
}

// fetchRuns yields runs in order, and reads the following ones meanwhile.
func fetchRuns(ctx context.Context, b *Bucket, refs []Ref, todo [][]int, have prefetched) iter.Seq[fetchedRun] {
	return func(yield func(fetchedRun) bool) {
		var requests sync.WaitGroup
		defer requests.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var started []chan fetchedRun
		var held int64
		for i := range todo {
			for _, run := range todo[i+len(started):] {
				size := span(refs, run)
				if len(started) == fetchRequests || len(started) > 0 && held+size > fetchWindow {
					break
				}
				result := make(chan fetchedRun, 1)
				started, held = append(started, result), held+size
				requests.Go(func() { result <- fetchRun(ctx, b, refs, run, have) })
			}
			if !yield(<-started[0]) {
				return
			}
			started, held = started[1:], held-span(refs, todo[i])
		}
	}
}

// fetchFrames reads frames with few, concurrent requests. It also returns the number of bytes read. Once the bucket
// has failed to answer, the remaining frames get that error.
func fetchFrames(ctx context.Context, b *Bucket, refs []Ref) (all stored, fetched int64) {
	all = make(stored, len(refs))
	todo := runs(refs)
	for r := range fetchRuns(ctx, b, refs, todo, nil) {
		fetched, todo = fetched+r.bytes, todo[1:]
		var used int64
		for _, f := range r.frames {
			used += int64(len(f.frame))
		}
		for k, i := range r.run {
			if all[i] = r.frames[k]; 2*used < r.bytes { // do not keep the gaps in memory
				all[i].frame = bytes.Clone(all[i].frame)
			}
		}
		if failed := r.frames[0]; unread(failed.err) {
			for _, i := range slices.Concat(todo...) {
				all[i] = failed
			}
			break
		}
	}
	return all, fetched
}

// prefetch reads the frames of the first tables that fit into fetchWindow together. Neighboring partitions lie side by
// side in packs, so that takes a few requests for all of them.
func prefetch(ctx context.Context, b *Bucket, tables []*table) (have prefetched, fetched int64) {
	var refs []Ref
	var size int64
	have = prefetched{}
	for _, t := range tables {
		fresh := slices.DeleteFunc(t.usedRefs(), func(r Ref) bool {
			_, shared := have[r]
			return shared
		})
		if size += lengthOf(fresh); size > fetchWindow {
			break
		}
		for _, r := range fresh {
			have[r], refs = storedFrame{}, append(refs, r)
		}
	}
	frames, fetched := fetchFrames(ctx, b, refs)
	for i, r := range refs {
		have[r] = frames[i]
	}
	return have, fetched
}

func lengthOf(refs []Ref) (n int64) {
	for _, r := range refs {
		n += r.Length
	}
	return n
}

// fetchTables reads the tables of entries. Each result has the bases first.
func fetchTables(ctx context.Context, b *Bucket, entries []Entry) []stored {
	var refs []Ref
	for _, e := range entries {
		refs = append(refs, e.refs()...)
	}
	all, _ := fetchFrames(ctx, b, refs)
	each := make([]stored, len(entries))
	for i, e := range entries {
		n := len(e.Bases) + 1
		each[i], all = all[:n], all[n:]
	}
	return each
}

// batches splits entries into consecutive ranges of at most so many entries and bytes. A larger entry is alone.
func batches(entries []Entry, count int, limit int64, size func(Entry) int64) (ranges [][2]int) {
	for from := 0; from < len(entries); {
		end, total := from+1, size(entries[from])
		for ; end < min(from+count, len(entries)) && total+size(entries[end]) <= limit; end++ {
			total += size(entries[end])
		}
		ranges, from = append(ranges, [2]int{from, end}), end
	}
	return ranges
}
