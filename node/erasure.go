package node

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"time"

	"kai/node/console"
	"kai/node/internal/base/caller"
	"kai/node/internal/base/oneline"
	"kai/node/internal/bucket/continuous"
)

// maxEventUser bounds a user's name in an event, so that the text has room for the time.
const maxEventUser = 64

// auditErasure writes the audit line and the event of an erasure. It runs before the erasure, which thus leaves a trace
// even if its outcome is unknown or the node dies meanwhile.
func (n *node) auditErasure(e caller.Erasure) (restoreTime string) {
	// Any node may stamp or upload the erasure, and a restore includes whatever is stamped before its time.
	restoreTime = continuous.FormatTime(n.Time.Earliest().Add(e.Delay))

	kind, action, parameters, did, filter := console.EventFlush, "flush_all", "", "sent `flush_all`", ""
	switch {
	case e.Prefix != nil: // it is a part of keys, and those are never logged
		kind, action, filter = console.EventDeletePrefix, "delete_prefix", " --prefix PREFIX"
		parameters = fmt.Sprintf("prefix_sha256=%.8x keys=%d", sha256.Sum256(e.Prefix), e.Keys)
		did = fmt.Sprintf("began to delete keys by prefix (%d found)", e.Keys)
	case e.Delay > 0:
		parameters = "delay=" + e.Delay.String()
		did += " with a delay of " + e.Delay.String()
	}

	// The line goes to the handler directly, so that the log level cannot turn it off.
	line := slog.NewRecord(time.Now(), slog.LevelInfo, "audit", 0)
	line.Add("action", action, "parameters", parameters, "user", e.User, "remote", e.Remote, "outcome", "started",
		"restore_time", restoreTime)
	_ = n.log.Handler().Handle(context.Background(), line) // there is nowhere else to report it

	who, user := "A client", oneline.Of(e.User, maxEventUser)
	if user != "" {
		who = "User " + user
	}
	n.monitor.RecordErasure(console.Event{
		Kind: kind, User: user, Remote: e.Remote, RestoreTime: restoreTime,
		Text: fmt.Sprintf("%s at %s %s. With continuous backup, `kai backup restore --missing --time %s%s` undoes it",
			who, e.Remote, did, restoreTime, filter),
	})
	return restoreTime
}
