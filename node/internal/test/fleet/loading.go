package fleet

import (
	"context"
	"math/rand/v2"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/load"
	"kai/node/internal/lifecycle/recovery"
	"kai/node/internal/storage/basefile"
)

// tune lets a node serve while it loads, however little data there is, if the plan says so.
func (p *process) tune(options any) {
	f := p.machine.fleet
	switch o := options.(type) {
	case *load.Options:
		if f.LoadTime > 0 {
			o.LazyFrom = 1
		}
	case *recovery.Options:
		o.ReadBackBytes = f.readBackBytes()
	case *load.Deferrer:
		*o = slowLoader{*o, p.machine}
	}
	f.tune(options)
}

// readBackBytes makes a recovery take the snapshot for a large one in those plans too, so that it leaves a tail.
func (f *fleet) readBackBytes() int64 {
	if f.LoadTime > 0 {
		return 1
	}
	return 0
}

// freedEvent, followed by a machine's name, counts how often it would have deleted data that it had set aside.
const freedEvent = "old data freed on "

// freeSetAside is member.Options.FreeSetAside in plans that serve while loading.
func (p *process) freeSetAside(needed func() bool) {
	if f := p.machine.fleet; f.LoadTime > 0 && !needed() {
		f.count(freedEvent + p.machine.name)
	}
}

// slowLoader makes a partition of a few records take as long to load as a large one.
type slowLoader struct {
	load.Deferrer
	machine *machine
}

func (l slowLoader) Fill(ctx context.Context, p ring.Partition, bytes int) basefile.Sink {
	f := l.machine.fleet
	f.count("partitions loaded while serving")
	beat.Sleep(ctx, rand.N(f.LoadTime))
	for f.outages.slowLoad.Load()+l.machine.outages.slowLoad.Load() > 0 && beat.Sleep(ctx, time.Second) {
	}
	return l.Deferrer.Fill(ctx, p, bytes)
}
