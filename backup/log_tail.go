package backup

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// tailsDir separates the name of a snapshot from that of a tail. Snapshot names have no slash, so Open fails on the
// name of a tail, and nothing takes it for the snapshot alone.
const tailsDir = "/tails/"

// formatTail is the version of a tail and of the documents that name one. Earlier releases refuse it.
const formatTail = FormatInherited

// Tail lists the objects of the log that bring a snapshot, its base, up to a hibernation. Its name stands wherever that
// of a snapshot does for what a generation ends or begins with. It is written once, and removed with its base:
//
//	snapshots/<base>/tails/<id>    a sealed object
type Tail struct {
	Format int `json:"format"`
	// Cluster took the base. Cut is when the last generation stopped.
	Cluster string    `json:"cluster"`
	Cut     time.Time `json:"cut"`
	// Logs are those of successive generations, oldest first. A key's state in one replaces all states before it.
	Logs []TailLog `json:"logs"`
	// Flush is the value of the flush register, if a delayed flush was pending.
	Flush string `json:"flush,omitempty"`
}

// TailLog is one generation's part of a tail.
type TailLog struct {
	Cluster string `json:"cluster"`
	// Era is that of the generation's latest flush.
	Era uint32 `json:"era,omitempty"`
	// Objects are in the order of their times.
	Objects []TailObject `json:"objects"`
}

// TailObject is an object of the log, of which only the records of some partitions count.
type TailObject struct {
	Name       string `json:"name"`
	Size       int64  `json:"size"`
	Records    int64  `json:"records"`
	Partitions Bitmap `json:"partitions"`
}

// BaseOf returns the base of a tail's name, and the name of a snapshot unchanged.
func BaseOf(name string) string {
	base, _, _ := strings.Cut(name, tailsDir)
	return base
}

// IsTail reports whether a name is that of a tail.
func IsTail(name string) bool { return name != BaseOf(name) }

// HasTail reports whether the bucket holds the tail of any snapshot.
func HasTail(ctx context.Context, b *Bucket) (bool, error) {
	keys, err := listKeys(ctx, b, snapshotsDir)
	isTail := func(key string) bool { return IsTail(strings.TrimPrefix(key, snapshotsDir)) }
	return slices.ContainsFunc(keys, isTail), err
}

// formatNaming returns the version of a document that names a snapshot or a tail.
func formatNaming(name string) int {
	if IsTail(name) {
		return formatTail
	}
	return Format
}

// PutTail stores a tail of base under a new name.
func PutTail(ctx context.Context, b *Bucket, base, node string, t Tail) (name string, err error) {
	t.Format = formatTail
	raw, err := json.Marshal(t)
	if err != nil {
		return "", err
	}
	name = base + tailsDir + node + "-" + strconv.FormatInt(time.Now().UnixNano(), 36)
	return name, put(ctx, b, snapshotsDir+name, b.SealObject(snapshotsDir+name, raw), false)
}

// OpenTail reads and authenticates a tail. The error is ErrDamaged if it is missing.
func OpenTail(ctx context.Context, b *Bucket, name string) (*Tail, error) {
	key := snapshotsDir + name
	stored, err := get(ctx, b.Unlimited(), key)
	if missing(err) {
		return nil, fmt.Errorf("backup: %s: %w: it is missing", key, ErrDamaged)
	} else if err != nil {
		return nil, err
	}
	raw, err := b.OpenObject(key, stored)
	if err != nil {
		return nil, err
	}
	var t Tail
	if err = json.Unmarshal(raw, &t); t.Format > formatTail {
		return nil, fmt.Errorf("backup: %s: unsupported format %d: use the version that wrote it, or a later one",
			key, t.Format)
	} else if err != nil {
		return nil, fmt.Errorf("backup: %s: %w: %w", key, ErrDamaged, err)
	}
	return &t, nil
}

// CheckPresent returns ErrDamaged unless the bucket lists every object of the tail with its size.
func (t *Tail) CheckPresent(ctx context.Context, b *Bucket) error {
	for _, l := range t.Logs {
		if len(l.Objects) == 0 {
			continue
		}
		first, _ := ParseLogName(l.Objects[0].Name)
		listed, err := ListLog(ctx, b, l.Cluster, first.Time)
		if err != nil {
			return err
		}
		sizes := map[string]int64{}
		for _, o := range listed {
			sizes[o.Name] = o.Size
		}
		for _, o := range l.Objects {
			if sizes[o.Name] != o.Size {
				return fmt.Errorf("backup: %s: %w: it is missing or truncated", o.Name, ErrDamaged)
			}
		}
	}
	return nil
}
