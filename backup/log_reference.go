package backup

import (
	"context"
	"encoding/binary"
	"fmt"
	"path"
	"time"

	"kai/node/record"
)

// LogReach bounds how much older than an object the objects are that hold the values of its records. It is a little
// more than the default time between snapshots. Prune reads no headers, so a later release must not raise it.
const LogReach = 65 * time.Minute

// LogRecord is a record of the log.
type LogRecord struct {
	// Read is a time after which the record was current.
	Read time.Time
	// Value is the record's encoding. Unless Ref is zero, it ends before the client's value.
	Key, Value []byte
	Ref        ValueRef
}

// Whole reports whether the record has its value.
func (r LogRecord) Whole() bool { return r.Ref == ValueRef{} }

// ValueRef names the whole record, of the same key, that has the value which another record lacks.
type ValueRef struct {
	// Object is the time of an earlier object of the same node, in Unix nanoseconds.
	Object int64
	Ballot record.Ballot
}

const valueRefBytes = 20

func (r ValueRef) encode() []byte {
	b := binary.LittleEndian.AppendUint64(make([]byte, 0, valueRefBytes), uint64(r.Object))
	b = binary.LittleEndian.AppendUint32(b, r.Ballot.Epoch)
	return binary.LittleEndian.AppendUint64(b, uint64(r.Ballot.Stamp))
}

func decodeValueRef(b []byte) ValueRef {
	return ValueRef{
		Object: int64(binary.LittleEndian.Uint64(b)),
		Ballot: record.Ballot{
			Epoch: binary.LittleEndian.Uint32(b[8:]), Stamp: record.Stamp(binary.LittleEndian.Uint64(b[12:])),
		},
	}
}

// Name returns the name of the object with the value. from names the object that has the reference.
func (r ValueRef) Name(from string) string {
	o, _ := ParseLogName(from)
	return logName(path.Base(path.Dir(path.Dir(from))), o.Node, time.Unix(0, r.Object))
}

// LogReferences lets a reader tell from headers alone whether the bucket has all values that an object's records lack.
type LogReferences struct {
	// Since is the time of the oldest object that a ValueRef names.
	Since time.Time `json:"since"`
	// Objects is the number of objects that the node has uploaded from that one on, without the object itself.
	Objects int `json:"objects"`
}

// Refers reports whether some records lack their values.
func (h *LogHeader) Refers() bool { return h.References.Objects > 0 }

// StatLog returns the object with that name, like a listing.
func StatLog(ctx context.Context, b *Bucket, name string) (LogObject, error) {
	o, _ := ParseLogName(name)
	attributes, err := stat(ctx, b, name)
	if err != nil {
		return o, fmt.Errorf("backup: stat %s: %w", name, err)
	}
	o.Size = attributes.Size
	return o, nil
}
