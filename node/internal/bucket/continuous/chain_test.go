package continuous

import (
	"runtime"
	"testing"

	"kai/backup"
	"kai/node/internal/bucket/source"
)

// retained returns the bytes of the heap that the result of build keeps alive.
func retained(t *testing.T, build func() (any, error)) int64 {
	heap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.GC() // empties the pools
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	before := heap()
	result, err := build()
	if err != nil {
		t.Fatal(err)
	}
	defer runtime.KeepAlive(result)
	return heap() - before
}

func TestReadersHoldLessThanAByteForEachPartitionOfAnObject(t *testing.T) {
	const objects, partitions = 200, 16384
	ctx, h := t.Context(), newHistory(t)
	h.partitions = partitions
	for i := range objects {
		h.log(i, i+1, nil, state{key: "k", value: "v", written: i})
	}
	var name string
	latest := Target{Base: &backup.Manifest{Begin: h.base}, Cluster: "c"}
	readers := []func() (any, error){
		func() (any, error) {
			return Open(ctx, h.bucket, latest, nil)
		},
		func() (any, error) {
			// Number 0 makes every round a closing one.
			c := &chain{Log: New(Options{Cluster: "c", Partitions: partitions}), bucket: h.bucket, cut: cut}
			c.known = map[string]*object{}
			if err := c.read(ctx, cut.Add(-backup.LogOverlap), ctx.Err); err != nil {
				return nil, err
			}
			all, err := c.objects()
			if err == nil {
				logs := []backup.TailLog{{Objects: all}}
				name, err = backup.PutTail(ctx, h.bucket, "base", "n", backup.Tail{Logs: logs})
			}
			return []any{c, all}, err
		},
		func() (any, error) { return source.OpenTail(ctx, h.bucket, name) },
	}
	for i, read := range readers {
		if _, err := read(); err != nil { // the compressor allocates its buffers once
			t.Fatal(err)
		}
		if bytes := retained(t, read); bytes > objects*partitions {
			t.Errorf("reader %d holds %d bytes", i, bytes)
		}
	}
}
