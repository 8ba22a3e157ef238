package telemetry

import (
	"cmp"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
)

const (
	protocolHTTP = "http/protobuf"
	protocolGRPC = "grpc"
)

// Effective wraps getenv so that it returns the values that count. Names of choices are in lower case, and a value that
// Check reports as a warning is empty, as the specification requires.
func Effective(getenv func(string) string) func(string) string {
	faults := Check(getenv)
	return func(name string) string {
		value := getenv(name)
		if isChoice(name) {
			value = strings.ToLower(strings.TrimSpace(value))
		}
		if known, isList := listChoices[name]; isList {
			supported, _ := splitList(value, known)
			return strings.Join(supported, ",")
		}
		if slices.ContainsFunc(faults, func(f Fault) bool { return f.Variable == name && !f.Fatal() }) {
			return ""
		}
		return value
	}
}

// orProcess takes the variables of the sampler and the batch processor from the process if getenv lacks them, as the
// SDK would.
func orProcess(getenv func(string) string) func(string) string {
	return func(name string) string {
		if strings.HasPrefix(name, "OTEL_TRACES_SAMPLER") || strings.HasPrefix(name, "OTEL_BSP_") {
			return cmp.Or(getenv(name), os.Getenv(name))
		}
		return getenv(name)
	}
}

// listChoices has the supported entries of the variables that take a list. Prometheus is served at /metrics anyway.
var listChoices = map[string][]string{
	"OTEL_TRACES_EXPORTER":  {"otlp", "none"},
	"OTEL_METRICS_EXPORTER": {"otlp", "none", "prometheus"},
	"OTEL_PROPAGATORS":      {"tracecontext", "baggage", "none"},
}

func isChoice(name string) bool {
	return listChoices[name] != nil || name == "OTEL_TRACES_SAMPLER" ||
		strings.HasSuffix(name, "_PROTOCOL") || strings.HasSuffix(name, "_COMPRESSION")
}

// splitList returns the known entries of a comma-separated list, and whether there were no others.
func splitList(list string, known []string) (supported []string, all bool) {
	all = true
	for entry := range strings.SplitSeq(list, ",") {
		if entry = strings.TrimSpace(entry); slices.Contains(known, entry) {
			supported = append(supported, entry)
		} else if entry != "" {
			all = false
		}
	}
	return supported, all
}

// target is where one signal is sent. An empty protocol means nowhere, and an empty endpoint the default one.
type target struct{ protocol, endpoint string }

// targetOf reads the target of TRACES or METRICS. It ignores unsupported values.
func targetOf(getenv func(string) string, signal string) target {
	get := func(name string) string { return strings.TrimSpace(getenv(name)) }
	const otlp = "OTEL_EXPORTER_OTLP_"
	t := target{protocolHTTP, cmp.Or(get(otlp+signal+"_ENDPOINT"), get(otlp+"ENDPOINT"))}
	variable := "OTEL_" + signal + "_EXPORTER"
	exporters, _ := splitList(strings.ToLower(get(variable)), listChoices[variable])
	// The specification's default is otlp even without an endpoint, but most nodes have no local collector.
	if !slices.Contains(exporters, "otlp") && (len(exporters) > 0 || t.endpoint == "") {
		return target{}
	}
	for _, name := range []string{otlp + "PROTOCOL", otlp + signal + "_PROTOCOL"} {
		if value := strings.ToLower(get(name)); isProtocol(value) {
			t.protocol = value
		}
	}
	return t
}

// String names the target without the parts of a URL that may hold credentials.
func (t target) String() string {
	switch {
	case t.protocol == "":
		return ""
	case t.endpoint == "" && t.protocol == protocolGRPC:
		return "http://localhost:4317"
	case t.endpoint == "":
		return "http://localhost:4318"
	}
	u, err := url.Parse(t.endpoint)
	if err != nil {
		return masked
	}
	if u.Host == "" { // a Unix socket
		return u.Scheme + "://" + u.Path
	}
	return u.Scheme + "://" + u.Host
}

// Tracing is what OpenTelemetry's variables say about traces.
type Tracing struct {
	// Destination is the collector's scheme and host. It is empty if no spans are exported.
	Destination string
	// Sampler is the name in OTEL_TRACES_SAMPLER, or empty. The next three fields describe it.
	Sampler string
	// ParentBased leaves the decision to a parent span, if there is one.
	ParentBased bool
	// Off is true for the two samplers that start no trace at all.
	Off bool
	// Ratio is the fraction of traces that are sampled.
	Ratio float64
	// IgnoreParents is true if OTEL_PROPAGATORS leaves out tracecontext.
	IgnoreParents bool
}

// TracingOf reads the variables that decide which spans are exported, and where.
func TracingOf(getenv func(string) string) Tracing {
	if isTrue(getenv("OTEL_SDK_DISABLED")) {
		return Tracing{}
	}
	getenv = Effective(getenv)
	t := Tracing{Destination: targetOf(getenv, "TRACES").String(), IgnoreParents: !propagates(getenv, "tracecontext")}
	name := getenv("OTEL_TRACES_SAMPLER")
	root, parentBased := strings.CutPrefix(name, "parentbased_")
	switch arg := strings.TrimSpace(getenv("OTEL_TRACES_SAMPLER_ARG")); {
	case root == "always_off":
		t.Off = true
	case root == "traceidratio" && isShare(arg):
		t.Ratio, _ = strconv.ParseFloat(arg, 64)
	case root == "traceidratio" || root == "always_on":
		t.Ratio = 1
	default:
		return t
	}
	t.Sampler, t.ParentBased = name, parentBased
	return t
}

// propagates reports whether a propagator is in use. getenv comes from Effective.
func propagates(getenv func(string) string, name string) bool {
	list := getenv("OTEL_PROPAGATORS")
	return list == "" || slices.Contains(strings.Split(list, ","), name)
}
