package backup

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"gocloud.dev/blob"
)

// logHeadBytes is enough for one request to fetch nearly any header.
const logHeadBytes = 16 << 10

// HasLog reports whether any cluster has a log in the bucket.
func HasLog(ctx context.Context, b *Bucket) (found bool, err error) {
	err = list(ctx, b, logDir, true, func(*blob.ListObject) error { found = true; return nil })
	return found, err
}

// ListLog returns the objects of a cluster's log from since on, oldest first.
func ListLog(ctx context.Context, b *Bucket, cluster string, since time.Time) (all []LogObject, err error) {
	err = WalkLog(ctx, b, cluster, since, func(o LogObject) bool {
		all = append(all, o)
		return true
	})
	slices.SortStableFunc(all, func(x, y LogObject) int { return x.Time.Compare(y.Time) })
	return all, err
}

var errWalkEnded = errors.New("the walk has ended")

// WalkLog visits the objects of a cluster's log from since on, oldest first, until visit returns false. The listing
// starts at since, because a versioned bucket is slow to skip the delete markers of pruned objects.
func WalkLog(ctx context.Context, b *Bucket, cluster string, since time.Time, visit func(LogObject) bool) error {
	opts := blob.ListOptions{Prefix: logDir + cluster + "/"}
	if since.Unix() > 0 {
		opts.BeforeList = startAfter(strings.TrimPrefix(logName(cluster, "", since), opts.Prefix))
	}
	err := listPages(ctx, b, opts, func(listed *blob.ListObject) error {
		o, ok := ParseLogName(listed.Key)
		o.Size, o.Stored = listed.Size, listed.ModTime
		if ok && !o.Time.Before(since) && !visit(o) {
			return errWalkEnded
		}
		return nil
	})
	if errors.Is(err, errWalkEnded) {
		return nil
	}
	return err
}

const (
	// readsPerListing is the number of reads that the clouds bill like one listing.
	readsPerListing = 12
	// auditListed bounds the names that FindLost lists. They include those of all other nodes.
	auditListed = 3 * pageSize
)

// FindLost returns the name of an object that the bucket does not hold with its size, or "". objects are not empty, and
// are of one cluster's log, oldest first. To bound its requests, it may check only the first ones, and says how many.
func FindLost(
	ctx context.Context, b *Bucket, cluster string, objects []LogObject,
) (name string, checked int, err error) {
	sizes := map[string]int64{}
	if len(objects) > readsPerListing {
		err = WalkLog(ctx, b, cluster, objects[0].Time, func(o LogObject) bool {
			if sizes[o.Name] = o.Size; len(sizes) < auditListed {
				return true
			}
			if i := slices.IndexFunc(objects, func(own LogObject) bool { return !own.Time.Before(o.Time) }); i >= 0 {
				objects = objects[:i]
			}
			return false
		})
		if err != nil {
			return "", 0, err
		}
	} else {
		for _, o := range objects {
			if there, err := stat(ctx, b, o.Name); err == nil {
				sizes[o.Name] = there.Size
			} else if !missing(err) {
				return "", 0, fmt.Errorf("backup: stat %s: %w", o.Name, err)
			}
		}
	}
	for i, o := range objects {
		if sizes[o.Name] != o.Size {
			return o.Name, i, nil
		}
	}
	return "", len(objects), nil
}

// ReadLogHeader reads and authenticates the header of a listed object, and checks the object's size.
func ReadLogHeader(ctx context.Context, b *Bucket, o LogObject) (*LogHeader, error) {
	damaged := func(why string) error { return fmt.Errorf("backup: %s: %w: %s", o.Name, ErrDamaged, why) }
	if o.Size < 4 {
		return nil, damaged("it is too short")
	}
	head, err := getRange(ctx, b, o.Name, 0, min(o.Size, logHeadBytes))
	if err != nil {
		return nil, err
	}
	h := &LogHeader{length: 4 + int64(binary.LittleEndian.Uint32(head))}
	if h.length > o.Size {
		return nil, damaged("it is shorter than its header")
	}
	if h.length > int64(len(head)) {
		if head, err = getRange(ctx, b, o.Name, 0, h.length); err != nil {
			return nil, err
		}
	}
	raw, err := b.OpenObject(o.Name, head[4:h.length])
	if err != nil {
		return nil, err
	}
	if err = json.Unmarshal(raw, h); h.Format > logFormat {
		return nil, fmt.Errorf("backup: %s: unsupported log format %d (this version reads 1 to %d): "+
			"use the version that wrote it, or a later one", o.Name, h.Format, logFormat)
	}
	if err != nil || !h.valid(o.Size) {
		return nil, damaged("it does not match its header")
	}
	return h, nil
}

func (h *LogHeader) valid(size int64) bool {
	outside := func(p int) bool { return p < 0 || p >= h.Partitions }
	for _, f := range h.Frames {
		if size -= f.Length; f.Length < 0 || size < 0 || outside(f.First) || outside(f.Last) {
			return false
		}
	}
	return h.Format > 0 && h.Partitions > 0 && h.Partitions <= 1<<16 && size == h.length &&
		!slices.ContainsFunc(h.Watermarks, func(w Watermark) bool { return slices.ContainsFunc(w.Partitions, outside) })
}

// ReadLog visits the records of the frames that want selects, each with its time from LogBuilder.Add. The slices are
// valid during the call. It makes at most one request, and returns the bytes fetched.
func ReadLog(
	ctx context.Context, b *Bucket, o LogObject, h *LogHeader, want func(LogFrame) bool,
	visit func(read time.Time, key, value []byte) error,
) (fetched int64, err error) {
	var wanted []int
	offsets := []int64{h.length}
	for i, f := range h.Frames {
		if offsets = append(offsets, offsets[i]+f.Length); want(f) {
			wanted = append(wanted, i)
		}
	}
	if len(wanted) == 0 {
		return 0, nil
	}
	start := offsets[wanted[0]]
	content, err := getRange(ctx, b, o.Name, start, offsets[wanted[len(wanted)-1]+1]-start)
	if err != nil {
		return 0, err
	}
	fetched = int64(len(content))
	for _, i := range wanted {
		rest, err := b.OpenObject(frameName(o.Name, i), content[offsets[i]-start:offsets[i+1]-start])
		for read := (time.Time{}); err == nil && len(rest) > 0; {
			key, value, next, ok := NextRecord(rest)
			switch rest = next; {
			case !ok || len(key) == 0 && len(value) != 8:
				err = fmt.Errorf("backup: %s: %w record", frameName(o.Name, i), ErrDamaged)
			case len(key) == 0:
				read = time.Unix(0, int64(binary.LittleEndian.Uint64(value)))
			default:
				err = visit(read, key, value)
			}
		}
		if err != nil {
			return fetched, err
		}
	}
	return fetched, nil
}

// Registrations returns the generations of all cluster names, except those that Prune has removed because no snapshot
// depends on them. Those of one name are in order.
func Registrations(ctx context.Context, b *Bucket) ([]Founded, error) {
	keys, err := registrationKeys(ctx, b)
	if err != nil {
		return nil, err
	}
	all := make([]Founded, len(keys))
	err = sideBySide(ctx, len(keys), func(ctx context.Context, i int) error {
		if err := document(ctx, b, keys[i], &all[i]); !missing(err) {
			return err
		}
		return nil // pruned meanwhile
	})
	return slices.DeleteFunc(all, func(f Founded) bool { return f.Format == 0 }), err
}

func registrationKeys(ctx context.Context, b *Bucket) ([]string, error) {
	keys, err := listKeys(ctx, b, clustersDir)
	return slices.DeleteFunc(keys, func(key string) bool { return path.Base(key) != "FOUNDED" }), err
}
