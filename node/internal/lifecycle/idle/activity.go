package idle

import (
	"sync/atomic"
	"time"

	"kai/node/internal/replication/session"
	"kai/node/record"
)

// Activity counts the commands that keep a node awake. It is safe for concurrent use. A nil Activity counts nothing.
type Activity struct{ begun, ended atomic.Uint64 }

// Begin reports the start of a command.
func (a *Activity) Begin() {
	if a != nil {
		a.begun.Add(1)
	}
}

// End reports the end of a command.
func (a *Activity) End() {
	if a != nil {
		a.ended.Add(1)
	}
}

func (a *Activity) mark() uint64 { return a.ended.Load() }

// quietSince reports whether no command has been running since mark returned seen.
func (a *Activity) quietSince(seen uint64) bool { return a.begun.Load() == seen }

// Count returns an Opener whose sessions report their commands. A nil Activity returns open itself.
func (a *Activity) Count(open session.Opener) session.Opener {
	if a == nil {
		return open
	}
	return func(client session.Client) session.Session { return counted{open(client), a} }
}

type counted struct {
	session.Session
	activity *Activity
}

func (c counted) Execute(ops []record.Op, results []record.Result) time.Duration {
	c.activity.Begin()
	defer c.activity.End()
	return c.Session.Execute(ops, results)
}
