package offline

import (
	"cmp"

	"kai/node/internal/base/ring"
	"kai/node/internal/cli/progress"
)

// Directory is one data directory, from which kai backup salvage takes whole partitions. It is read as by Export.
type Directory struct {
	d        *directory
	progress progress.Reporter
	buf      []byte
}

// Open opens the directory of a stopped node without changing it. Damage is reported to progress.
func Open(path string, progress progress.Reporter) (*Directory, error) {
	d, err := openDirectory(path)
	if err != nil {
		return nil, unreadable(path, err)
	}
	return &Directory{d: d, progress: progress}, nil
}

// Close releases the directory.
func (d *Directory) Close() { d.d.Close() }

// Records calls fn with each readable record of p, including tombstones. It passes over damage, so the caller has to
// verify the result.
func (d *Directory) Records(p ring.Partition, fn func(key, enc []byte) error) error {
	var damage error
	scan := d.d.Scan(p)
	for ; scan.Key() != nil; scan.Next() {
		var err error
		if d.buf, err = scan.Record(d.buf); err != nil {
			damage = cmp.Or(damage, err)
		} else if err := fn(scan.Key(), d.buf); err != nil {
			return err
		}
	}
	if err := d.d.Err(); err != nil {
		return unreadable(d.d.path, err)
	}
	if damage = cmp.Or(damage, scan.Doubt()); damage != nil {
		d.progress.Notef("warning: partition %d of %s may be incomplete or stale: %v", p, d.d.path, damage)
	}
	return nil
}
