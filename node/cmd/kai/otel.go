package main

import (
	"io"
	"os"
	"strings"

	"kai/node/internal/host/config"
	"kai/node/internal/ops/observe"
	"kai/node/internal/wire/flight"
	"kai/telemetry"
)

// maxHeadersFile bounds a file of OTLP headers.
const maxHeadersFile = 64 << 10

// otelEnviron returns the OTEL_ variables of environ without the quotes and line ends that env files leave. Headers
// usually hold a token, so each NAME_HEADERS variable may come from the file at NAME_HEADERS_FILE.
func otelEnviron(environ map[string]string) (vars map[string]string, faults []config.Fault) {
	vars = map[string]string{}
	for name, value := range environ {
		if strings.HasPrefix(name, "OTEL_") && !config.RunsIntoSecret(name, value) { // config.Load reports those
			vars[name] = config.Clean(value)
		}
	}
	for _, signal := range []string{"", "TRACES_", "METRICS_"} {
		name := "OTEL_EXPORTER_OTLP_" + signal + "HEADERS"
		path := vars[name+"_FILE"]
		if path == "" {
			continue
		}
		fault := config.Fault{Variable: name + "_FILE", Value: path, Fix: "name a readable file of name=value pairs"}
		switch headers, err := readPrefix(path, maxHeadersFile+1); {
		case vars[name] != "":
			fault.Problem, fault.Fix = "is set together with "+name, "set only one of them"
		case err != nil:
			fault.Problem = "cannot be read: " + err.Error()
		case len(headers) > maxHeadersFile:
			fault.Problem = "is larger than 64 KiB"
		default:
			vars[name] = config.Clean(string(headers))
			continue
		}
		faults = append(faults, fault)
	}
	return vars, faults
}

// otelWarnings lists the values that are ignored.
func otelWarnings(environ map[string]string) (warnings []config.Fault) {
	vars, _ := otelEnviron(environ)
	for _, f := range telemetry.Check(func(name string) string { return vars[name] }) {
		if !f.Fatal() {
			f.Problem += " and is ignored"
			warnings = append(warnings, config.Fault(f))
		}
	}
	return warnings
}

// traceExport tells a node what OpenTelemetry's variables say about traces.
func traceExport(environ map[string]string, queue *telemetry.Queue) observe.Export {
	vars, _ := otelEnviron(environ)
	t := telemetry.TracingOf(func(name string) string { return vars[name] })
	if t.Destination == "" || t.Off && !t.ParentBased {
		return observe.Export{Disabled: true, IgnoreParents: t.IgnoreParents}
	}
	e := observe.Export{Destination: t.Destination, SampledOnly: t.Off, IgnoreParents: t.IgnoreParents, Queue: queue}
	if t.Sampler != "" {
		e.Sampler = &flight.Sampler{Ratio: t.Ratio, ParentBased: t.ParentBased}
	}
	return e
}

// exportOTel applies otelEnviron and telemetry.Effective to the process, because the OpenTelemetry SDK reads its
// settings from there. It returns a lookup function for the same variables.
func exportOTel(environ map[string]string) (getenv func(string) string, err error) {
	vars, faults := otelEnviron(environ)
	if len(faults) > 0 {
		return nil, &config.Error{Faults: faults}
	}
	getenv = telemetry.Effective(func(name string) string { return vars[name] })
	for name := range vars {
		if value := getenv(name); value != environ[name] {
			if err := os.Setenv(name, value); err != nil {
				return nil, err
			}
		}
	}
	return getenv, nil
}

func readPrefix(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, limit))
}
