package memcache

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"kai/node/internal/base/caller"
)

// auditingAdmin lists erasures. Its flushes end with an unknown outcome.
type auditingAdmin struct {
	Admin
	seen []string
}

func (a *auditingAdmin) Audit(e caller.Erasure) string {
	a.seen = append(a.seen, fmt.Sprintf("%s %s %q %d", e.User, e.Delay, e.Prefix, e.Keys))
	return "TIME"
}

func (a *auditingAdmin) FlushAll(_ context.Context, e caller.Erasure) error {
	a.Audit(e)
	return errors.New("no quorum")
}

func TestOnlyPermittedErasuresAreAudited(t *testing.T) {
	const app, announce = "app s3cret: #x", "kai_audit delete_prefix "
	for _, c := range []struct{ token, in, reply, audited string }{
		{app, "flush_all 5", "SERVER_ERROR flush_all failed (outcome unknown)\r\n", `app 5s "" 0`},
		{app, "flush_all noreply", "", `app 0s "" 0`},
		{app, "flush_all soon", lineBadExpiry, ""},
		{"cart pw", "flush_all", lineFlushDenied, ""},
		{"cart pw", announce + "Y2FydDo= 7", "OK TIME\r\n", `cart 0s "cart:" 7`},
		{"cart pw", announce + "Y2FydA== 7", lineForeignKey, ""},
		{"reader ro", announce + "Y2FydDo= 7", lineReadOnly, ""},
		{app, announce + "cart: 7", lineBadFormat, ""},
		{app, announce + "Y2FydDo= -1", lineBadFormat, ""},
		{app, announce + strings.Repeat("YWFh", 84) + " 7", lineBadFormat, ""},
		{app, announce, lineError, ""},
	} {
		o, admin := guarded(t, newModel()), new(auditingAdmin)
		o.Admin = admin
		got := asUser(t, NewServer(o), c.token, c.in+"\r\n")
		if got != c.reply || strings.Join(admin.seen, ", ") != c.audited {
			t.Errorf("%s, %s: replied %q and audited %q", c.token, c.in, got, admin.seen)
		}
	}
}
