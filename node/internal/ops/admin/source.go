package admin

import (
	"net/http"

	"kai/node/console"
)

// Source combines Admin with the components that answer admin requests themselves.
type Source struct {
	*Admin
	console.Drainer
	console.KeyInspector
	console.BackupManager
	console.NodeDrainer
	console.Overview
	console.Sealer
	console.Restorer
	console.Tracer
	console.ClusterTracer
	console.Registrar
	Protection     func() console.Security
	MetricsHandler http.Handler
	Config         []console.Setting
}

var _ console.Source = Source{}

// Metrics implements console.Source.
func (s Source) Metrics() http.Handler { return s.MetricsHandler }

// Settings implements console.Source.
func (s Source) Settings() []console.Setting { return s.Config }

// Security implements console.Source.
func (s Source) Security() console.Security { return s.Protection() }
