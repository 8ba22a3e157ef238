package archive

import (
	"context"

	"kai/backup"
	"kai/node/console"
	"kai/node/internal/base/oneline"
)

// maxDrillText bounds the texts of a drill's result, which any writer of the bucket can set.
const maxDrillText = 300

// observeDrill reads the result of the last restore drill. After an error the previous result stays.
func (a *Archiver) observeDrill(ctx context.Context, b *backup.Bucket) {
	d, err := backup.LastDrill(ctx, b)
	switch a.report(ctx, drillProblem, err); {
	case err != nil:
	case d == nil:
		a.drill.Store(nil)
	default:
		a.drill.Store(DescribeDrill(d))
	}
}

// DescribeDrill converts the result of a drill for the admin API.
func DescribeDrill(d *backup.Drill) *console.Drill {
	return &console.Drill{
		At: d.At, OK: d.Error == "", Records: d.Records,
		Snapshot: oneline.Of(d.Snapshot, maxDrillText), Error: oneline.Of(d.Error, maxDrillText),
	}
}

func (a *Archiver) measureDrill(emit func(name string, v uint64)) {
	d := a.drill.Load()
	if d == nil {
		return
	}
	var ok uint64
	if d.OK {
		ok = 1
	}
	emit("backup_drill_success", ok)
	emit("backup_drill_age_seconds", uint64(max(0, a.o.Wall().Unix()-d.At.Unix())))
}
