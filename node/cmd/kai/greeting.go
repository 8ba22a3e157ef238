package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"al.essio.dev/pkg/shellescape"

	"kai/node"
	"kai/node/console"
	"kai/node/internal/base/unixsocket"
	"kai/node/internal/cli/progress"
	"kai/node/internal/host/config"
)

// howToTry returns commands that a newcomer can paste, followed by the lines in more.
func howToTry(c node.Config, more string) string {
	target := "-U " + shellescape.Quote(config.SocketPath(c.Listen))
	if addr := c.Listen.Dial(); !strings.HasPrefix(addr, unixsocket.Scheme) {
		host, port, _ := net.SplitHostPort(addr) // a ListenAddr always splits
		target = host + " " + port
	}
	admin := console.Client{Addr: c.AdminListen.Dial(), TLS: c.AdminTLSCertFile != ""}
	return fmt.Sprintf(`
Kai serves memcache clients on %s. Try, in another terminal:

  printf 'set greeting 0 0 5\r\nhello\r\nget greeting\r\nquit\r\n' | nc %s

  console:  %s/
  health:   curl http://%s/readyz
%s  stop:     Ctrl-C

`, c.Listen, target, admin.URL(), admin.Addr, more)
}

// A node without peers or a bucket logs these warnings at every first start and at every stop. The greeting says the
// same in fewer words.
const (
	emptyWarning   = "starting an empty cluster:"
	unsavedWarning = "stopping without a final snapshot: acknowledged writes are not backed up"
)

// quietFor is how long a start or a stop may take before the greeting lets the log show its progress.
const quietFor = 5 * time.Second

// greeting replaces the routine log lines of a node that a person is trying out.
type greeting struct {
	config node.Config
	out    io.Writer

	empty atomic.Bool
	// busySince is when the start or the stop began. It is nil in between.
	busySince atomic.Pointer[time.Time]
}

// greeting returns nil unless a person reads the log of a node without peers or a bucket, and has chosen no level.
func (a app) greeting(c node.Config) *greeting {
	person := a.terminal && progress.IsTerminal(a.stderr) && c.LogFormat == config.LogText
	if !person || config.Clean(a.environ["KAI_LOG_LEVEL"]) != "" || c.Discovery != "" || c.BackupURL != "" {
		return nil
	}
	g := &greeting{config: c, out: a.stdout}
	g.busy()
	return g
}

func (g *greeting) busy() { g.busySince.Store(new(time.Now())) }

func (g *greeting) ready() {
	g.busySince.Store(nil)
	data := g.config.DataDir
	if g.empty.Load() {
		data += " (new and empty)"
	}
	_, _ = fmt.Fprint(g.out, howToTry(g.config, "  data:     "+data+", without a backup until you set KAI_BACKUP_URL\n"+
		"  log:      only warnings and errors; KAI_LOG_LEVEL=info shows more\n"))
}

func (g *greeting) stopped() {
	_, _ = fmt.Fprintf(g.out, "\rKai has stopped. Its data stays in %s.\n", g.config.DataDir) // \r covers the ^C
}

// replaces reports whether the greeting stands in for a log record.
func (g *greeting) replaces(r slog.Record) bool {
	if r.Level < slog.LevelWarn {
		since := g.busySince.Load()
		return since == nil || r.Time.Sub(*since) < quietFor
	}
	if strings.HasPrefix(r.Message, emptyWarning) {
		g.empty.Store(true)
		return true
	}
	return r.Level == slog.LevelWarn && strings.HasPrefix(r.Message, unsavedWarning)
}

// greetingHandler drops the records that a greeting replaces.
type greetingHandler struct {
	slog.Handler
	greeting *greeting
}

func (h greetingHandler) Handle(ctx context.Context, r slog.Record) error {
	if h.greeting.replaces(r) {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

func (h greetingHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return greetingHandler{h.Handler.WithAttrs(attrs), h.greeting}
}

func (h greetingHandler) WithGroup(name string) slog.Handler {
	return greetingHandler{h.Handler.WithGroup(name), h.greeting}
}
