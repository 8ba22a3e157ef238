package health

import (
	"log/slog"
	"slices"
	"time"

	"kai/node/console"
)

// The AWS module derives its alarms from these messages, and the Google Cloud module from their attribute "alarm".
// Neither may change.
var faultMessages = map[string]string{
	console.Degraded:    "kai doctor reports a fault: the cluster is degraded",
	console.Unavailable: "kai doctor reports a fault: the cluster is unavailable",
}

const diskMessage = "kai doctor reports that a disk is running out of space"

// alarmInterval is how long a condition must last until it is logged, and the time between the repetitions.
const alarmInterval = time.Minute

// alarms logs the conditions that need an operator, for as long as they last.
type alarms struct {
	log         *slog.Logger // may be nil
	fault, disk condition
}

// condition holds the time of its next message, which is zero while it is absent.
type condition struct{ next time.Time }

// due reports whether to log the condition now.
func (c *condition) due(present bool) bool {
	now := time.Now()
	due := present && !c.next.IsZero() && !now.Before(c.next)
	switch {
	case !present:
		c.next = time.Time{}
	case due || c.next.IsZero():
		c.next = now.Add(alarmInterval)
	}
	return due
}

func (a *alarms) reset() { a.fault, a.disk = condition{}, condition{} }

func (a *alarms) observe(h console.Health) {
	if a.log == nil {
		return
	}
	if a.fault.due(h.Verdict != console.Healthy) {
		a.log.Error(faultMessages[h.Verdict], "alarm", alarmName(h, h.Verdict),
			"cause", h.Cause, "next_step", h.NextStep)
	}
	at := slices.IndexFunc(h.Findings, func(f console.Finding) bool {
		return f.ID == "disk_low" || f.ID == "disk_full"
	})
	if a.disk.due(at >= 0) {
		f := h.Findings[at]
		a.log.Warn(diskMessage, "alarm", alarmName(h, "disk"), "cause", f.Summary, "next_step", f.Fix)
	}
}

// alarmName is one word, so that a text search finds it in a log that several clusters share.
func alarmName(h console.Health, kind string) string { return "kai/" + h.Cluster + "/" + kind }
