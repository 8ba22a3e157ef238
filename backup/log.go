package backup

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The log holds the records that changed between snapshots. Its objects are written once:
//
//	log/<cluster>/<hour>/<Unix nanoseconds>-<node>    header length 4 | wrapped header | wrapped frames
const (
	logDir    = "log/"
	logHour   = "2006010215"
	logFormat = 1
	// logFrameSize is small, so that a reader of a few partitions fetches little else.
	logFrameSize = 256 << 10
)

// Watermark states that every write to some partitions that was acknowledged before To is in the bucket, provided
// that every write acknowledged before From is.
type Watermark struct {
	From time.Time `json:"from"`
	// Idle is between From and To. The partitions did not change from From until then.
	Idle       time.Time    `json:"idle"`
	To         time.Time    `json:"to"`
	Partitions PartitionSet `json:"partitions"`
}

// PartitionSet is a list of partitions that is stored as a bitmap in base64.
type PartitionSet []int

// MarshalJSON implements json.Marshaler.
func (s PartitionSet) MarshalJSON() ([]byte, error) { return json.Marshal(BitmapOf(s...)) }

// UnmarshalJSON implements json.Unmarshaler.
func (s *PartitionSet) UnmarshalJSON(text []byte) error {
	var bitmap Bitmap
	err := json.Unmarshal(text, &bitmap)
	*s = slices.AppendSeq(*s, bitmap.All())
	return err
}

// LogHeader describes an object of the log.
type LogHeader struct {
	Format     int         `json:"format"`
	Partitions int         `json:"partitions"` // of the cluster
	Watermarks []Watermark `json:"watermarks,omitempty"`
	// Parts names earlier objects that hold some of the records which the watermarks cover.
	Parts  []string   `json:"parts,omitempty"`
	Frames []LogFrame `json:"frames,omitempty"`
	// Closes is the hibernation for which the cluster was suspended when the watermarks' records were read, or 0.
	Closes uint32 `json:"closes,omitempty"`
	// Unsure is a period, by the log's times, in which those were not the times that the nodes' clocks showed.
	Unsure Period `json:"unsure,omitzero"`

	length int64 // in the object, with its prefix
}

// Period is the time between two instants. To is zero if it has not ended.
type Period struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to,omitzero"`
}

// LogFrame describes records of the partitions from First to Last.
type LogFrame struct {
	First   int   `json:"first"`
	Last    int   `json:"last"`
	Records int64 `json:"records"`
	Raw     int64 `json:"raw"`
	Length  int64 `json:"length"`
}

// LogObject is an object of the log.
type LogObject struct {
	Name string
	// Time is by the writer's clock. All of the object's records were read before it.
	Time time.Time
	Node string
	Size int64
	// Stored is when the object was written, by the bucket's clock. Only a listing sets it.
	Stored time.Time
}

func logName(cluster, node string, t time.Time) string {
	return fmt.Sprintf("%s%s/%s/%019d-%s", logDir, cluster, t.UTC().Format(logHour), t.UnixNano(), node)
}

// ParseLogName returns the object with that name, without its size.
func ParseLogName(name string) (o LogObject, ok bool) {
	digits, node, found := strings.Cut(path.Base(name), "-")
	nanos, err := strconv.ParseInt(digits, 10, 64)
	return LogObject{Name: name, Time: time.Unix(0, nanos).UTC(), Node: node}, found && err == nil
}

func frameName(object string, i int) string { return object + "#" + strconv.Itoa(i) }

// LogBuilder collects the records of one object. The zero value is empty.
type LogBuilder struct {
	frames []LogFrame
	// compressed has the frames that are complete, and raw the records of the last one otherwise.
	compressed   [][]byte
	raw, scratch []byte
	read         time.Time // of the last record
	size         int
}

// Size is the number of bytes added, before compression.
func (l *LogBuilder) Size() int { return l.size }

// Add copies a record that was current at some time after read. Records should come roughly in partition order.
func (l *LogBuilder) Add(partition int, read time.Time, key, value []byte) {
	if len(l.raw) == 0 {
		l.frames, l.read = append(l.frames, LogFrame{First: partition, Last: partition}), time.Time{}
	}
	if !read.Equal(l.read) { // a record without a key holds the time of those that follow it
		l.raw = AppendRecord(l.raw, nil, binary.LittleEndian.AppendUint64(nil, uint64(read.UnixNano())))
		l.read = read
	}
	l.raw = AppendRecord(l.raw, key, value)
	f := &l.frames[len(l.frames)-1]
	f.First, f.Last, f.Records = min(f.First, partition), max(f.Last, partition), f.Records+1
	f.Raw = int64(len(l.raw))
	if l.size += len(key) + len(value); len(l.raw) >= logFrameSize {
		l.endFrame()
	}
}

// endFrame compresses the last frame, so that the next one can use its buffer.
func (l *LogBuilder) endFrame() {
	if len(l.raw) > 0 {
		l.scratch = zip.EncodeAll(l.raw, l.scratch[:0])
		l.compressed, l.raw = append(l.compressed, bytes.Clone(l.scratch)), l.raw[:0]
	}
}

// Put uploads the records under a name derived from cluster, node and now. It may be repeated after a failure.
func (l *LogBuilder) Put(
	ctx context.Context, b *Bucket, cluster, node string, now time.Time, h LogHeader,
) (LogObject, error) {
	name := logName(cluster, node, now)
	size, err := l.put(ctx, b, name, h)
	return LogObject{Name: name, Time: now, Node: node, Size: size}, err
}

func (l *LogBuilder) put(ctx context.Context, b *Bucket, name string, h LogHeader) (size int64, err error) {
	l.endFrame()
	for i, frame := range l.compressed {
		l.frames[i].Length = int64(b.wrappedLen(len(frame)))
		size += l.frames[i].Length
	}
	h.Format, h.Frames = logFormat, l.frames
	header, err := json.Marshal(h)
	if err != nil {
		return 0, err
	}
	header = b.WrapObject(name, header)
	content := make([]byte, 0, 4+int64(len(header))+size)
	content = append(binary.LittleEndian.AppendUint32(content, uint32(len(header))), header...)
	for i, frame := range l.compressed {
		content = b.appendWrapped(content, frameName(name, i), frame)
	}
	if err := b.Up.wait(ctx, int64(len(content))); err != nil {
		return 0, err
	}
	return int64(len(content)), put(ctx, b.Unlimited(), name, content, false)
}
