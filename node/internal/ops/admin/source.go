package admin

import (
	"context"
	"net/http"

	"kai/node/console"
)

// Drainer is the operator's control over a drain.
type Drainer interface {
	Drain() console.Drain
	SetDrain(on, shrink bool) error
}

// Source combines Admin with the components that answer admin requests themselves.
type Source struct {
	*Admin
	Drainer
	console.KeyInspector
	console.BackupManager
	console.NodeDrainer
	console.Overview
	console.Sealer
	console.SelectiveRestorer
	console.Tracer
	console.ClusterTracer
	console.SecurityReporter
	Registrar
	MetricsHandler http.Handler
	Config         []console.Setting
}

// Registrar serves kai backup register.
type Registrar interface {
	Register(ctx context.Context, confirm string) error
}

var _ console.FullSource = Source{}

// Metrics implements console.Source.
func (s Source) Metrics() http.Handler { return s.MetricsHandler }

// Settings implements console.Source.
func (s Source) Settings() []console.Setting { return s.Config }
