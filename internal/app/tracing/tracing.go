// Package tracing exports traces to an OpenTelemetry collector, configured by the standard OTEL_*
// environment variables.
package tracing

import (
	"context"
	"log/slog"
	"os"
	"slices"
	"strings"

	"github.com/go-logr/logr/funcr"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/resource"
	"go.opentelemetry.io/otel/sdk/trace"
)

// Open returns a node's tracer provider, or nil if the environment does not enable tracing. The SDK
// reads the remaining variables itself: endpoint, headers, certificates, sampler and resource
// attributes. Call Shutdown on the provider to flush it.
//
// A bad setting is a warning, because telemetry must not keep a node from starting.
func Open(ctx context.Context, nodeID, version string, logger *slog.Logger) *trace.TracerProvider {
	normalizeEnvironment(logger)
	if !enabled() {
		return nil
	}
	// The SDK reports the settings that it ignores through both of these. Its warnings have
	// verbosity 1.
	otel.SetLogger(funcr.New(func(_, line string) {
		logger.Warn("OpenTelemetry SDK warning", "line", line)
	}, funcr.Options{Verbosity: 1}))
	logErrorsAs(logger, ignoredSetting)

	exporter, err := newExporter(ctx)
	if err != nil {
		logger.Warn("tracing is disabled; correct the OTEL_EXPORTER_OTLP_* variables and restart the node", "error", err)
		return nil
	}
	about, err := resource.New(ctx,
		resource.WithAttributes(
			attribute.String("service.name", "holdfast"),
			attribute.String("service.version", version),
			attribute.String("service.instance.id", nodeID),
		),
		resource.WithHost(),
		// Attributes from the environment take precedence.
		resource.WithFromEnv(),
	)
	if err != nil {
		logger.Warn("traces lack some resource attributes", "error", err)
	}
	provider := trace.NewTracerProvider(trace.WithBatcher(exporter), trace.WithResource(about))
	logErrorsAs(logger, "failed to export traces")
	return provider
}

func logErrorsAs(logger *slog.Logger, message string) {
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) { logger.Warn(message, "error", err) }))
}

// enabled reports whether to export traces. Unlike the SDK's default, it requires an explicit
// endpoint or exporter.
func enabled() bool {
	if os.Getenv("OTEL_SDK_DISABLED") == "true" || slices.Contains(strings.Split(os.Getenv("OTEL_TRACES_EXPORTER"), ","), "none") {
		return false
	}
	return firstOf("OTEL_TRACES_EXPORTER", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT") != ""
}

func newExporter(ctx context.Context) (*otlptrace.Exporter, error) {
	if firstOf("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "OTEL_EXPORTER_OTLP_PROTOCOL") == "grpc" {
		return otlptracegrpc.New(ctx)
	}
	// It chooses between protobuf and JSON by the same variables.
	return otlptracehttp.New(ctx)
}

func firstOf(variables ...string) string {
	for _, name := range variables {
		if value := strings.TrimSpace(os.Getenv(name)); value != "" {
			return value
		}
	}
	return ""
}
