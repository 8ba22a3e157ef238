package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"sync/atomic"
)

// measureExporting is measure with a loopback OTLP collector that discards what it receives. The nodes inherit its
// endpoint, and any other OTEL_ variable, from this process; those of -untraced systems ignore them.
func (p *plan) measureExporting(ctx context.Context, r *report, note io.Writer) error {
	var traceBytes atomic.Int64
	collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
		if n, _ := io.Copy(io.Discard, req.Body); req.URL.Path == "/v1/traces" {
			traceBytes.Add(n)
		}
	}))
	defer collector.Close()
	if err := os.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", collector.URL); err != nil {
		return err
	}
	if err := p.measure(ctx, r, note); err != nil {
		return err
	}
	if traceBytes.Load() == 0 {
		return errors.New("-otlp: the collector received no spans; check -systems and the OTEL_ variables")
	}
	fmt.Fprintf(note, "the collector received %.1f MB of spans\n", float64(traceBytes.Load())/1e6)
	return nil
}
