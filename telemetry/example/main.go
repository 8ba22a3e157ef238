// Command example stores and reads a key within one OpenTelemetry trace, which continues into Kai. It prints the
// trace's ID. See docs/tracing.md.
//
//	OTEL_EXPORTER_OTLP_ENDPOINT=http://localhost:4318 go run ./telemetry/example localhost:11211
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"strings"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
)

const timeout = 30 * time.Second

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: example HOST:PORT")
	}
	if err := run(os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func run(addr string) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	exporter, err := otlptracehttp.New(ctx)
	if err != nil {
		return err
	}
	provider := sdktrace.NewTracerProvider(sdktrace.WithBatcher(exporter),
		sdktrace.WithResource(resource.NewSchemaless(attribute.String("service.name", "example"))))
	defer func() { err = errors.Join(err, provider.Shutdown(ctx)) }()

	conn, err := net.DialTimeout("tcp", addr, timeout)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	c := client{conn, bufio.NewReader(conn), provider.Tracer("example")}

	ctx, span := c.tracer.Start(ctx, "checkout")
	defer span.End()
	if err := c.do(ctx, "set", "ms example:cart 5", "3 cds\r\n"); err != nil {
		return err
	}
	if err := c.do(ctx, "get", "mg example:cart s", ""); err != nil {
		return err
	}
	fmt.Println(span.SpanContext().TraceID())
	return nil
}

type client struct {
	conn    net.Conn
	replies *bufio.Reader
	tracer  trace.Tracer
}

// do sends a meta command, and its data block if it has one, in a client span. It expects the reply HD.
func (c client) do(ctx context.Context, operation, command, data string) (err error) {
	ctx, span := c.tracer.Start(ctx, operation, trace.WithSpanKind(trace.SpanKindClient), trace.WithAttributes(
		attribute.String("db.system.name", "kai"), attribute.String("db.operation.name", operation)))
	defer func() {
		if err != nil {
			span.SetStatus(codes.Error, err.Error())
		}
		span.End()
	}()

	carrier := propagation.MapCarrier{}
	propagation.TraceContext{}.Inject(ctx, carrier)
	if _, err := fmt.Fprintf(c.conn, "%s P%s\r\n%s", command, carrier["traceparent"], data); err != nil {
		return err
	}

	reply, err := c.replies.ReadString('\n')
	if err == nil && !strings.HasPrefix(reply, "HD") {
		err = fmt.Errorf("%s: %s", operation, strings.TrimSpace(reply))
	}
	return err
}
