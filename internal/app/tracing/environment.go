package tracing

import (
	"fmt"
	"log/slog"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

const ignoredSetting = "ignoring an invalid OpenTelemetry setting"

// syntax describes the valid values of a variable.
type syntax struct {
	// want describes them in a warning.
	want string
	// parse returns the canonical spelling of a value, and whether it is valid.
	parse func(value string) (string, bool)
	// list is set if the variable holds several values, separated by commas.
	list bool
}

// maxQueuedSpans bounds the queue and the batch, which the SDK allocates at startup.
const maxQueuedSpans = 1 << 24

var (
	protocol = enum("grpc", "http/protobuf", "http/json")
	// The SDK takes a negative limit to mean none.
	limit = integer(math.MinInt32, math.MaxInt32)
)

// variables lists what this package reads, and what the SDK would misread or ignore silently.
var variables = []struct {
	name string
	syntax
}{
	{"OTEL_SDK_DISABLED", enum("true", "false")},
	{"OTEL_TRACES_EXPORTER", listOf(enum("otlp", "none"))},
	{"OTEL_EXPORTER_OTLP_PROTOCOL", protocol},
	{"OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", protocol},
	{"OTEL_RESOURCE_ATTRIBUTES", listOf(syntax{want: "KEY=VALUE", parse: func(pair string) (string, bool) {
		return pair, strings.Index(pair, "=") > 0
	}})},
	// Without a delay, the SDK's export loop spins.
	{"OTEL_BSP_SCHEDULE_DELAY", integer(1, math.MaxInt32)},
	{"OTEL_BSP_EXPORT_TIMEOUT", integer(0, math.MaxInt32)},
	{"OTEL_BSP_MAX_QUEUE_SIZE", integer(1, maxQueuedSpans)},
	{"OTEL_BSP_MAX_EXPORT_BATCH_SIZE", integer(1, maxQueuedSpans)},
	{"OTEL_ATTRIBUTE_COUNT_LIMIT", limit},
	{"OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT", limit},
	{"OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT", limit},
	{"OTEL_SPAN_ATTRIBUTE_VALUE_LENGTH_LIMIT", limit},
	{"OTEL_SPAN_EVENT_COUNT_LIMIT", limit},
	{"OTEL_SPAN_LINK_COUNT_LIMIT", limit},
	{"OTEL_EVENT_ATTRIBUTE_COUNT_LIMIT", limit},
	{"OTEL_LINK_ATTRIBUTE_COUNT_LIMIT", limit},
}

func enum(values ...string) syntax {
	return syntax{want: "one of " + strings.Join(values, ", "), parse: func(value string) (string, bool) {
		value = strings.ToLower(value)
		return value, slices.Contains(values, value)
	}}
}

func integer(least, most int) syntax {
	return syntax{want: fmt.Sprintf("an integer from %d to %d", least, most), parse: func(value string) (string, bool) {
		n, err := strconv.Atoi(value)
		return value, err == nil && least <= n && n <= most
	}}
}

func listOf(element syntax) syntax {
	element.list = true
	return element
}

// normalize returns the valid part of text in its canonical spelling, and the invalid values.
func (s syntax) normalize(text string) (normal string, invalid []string) {
	values := []string{text}
	if s.list {
		values = strings.Split(text, ",")
	}
	var valid []string
	for _, value := range values {
		value = strings.TrimSpace(value)
		if canonical, ok := s.parse(value); ok {
			valid = append(valid, canonical)
		} else if value != "" {
			invalid = append(invalid, value)
		}
	}
	return strings.Join(valid, ","), invalid
}

// normalizeEnvironment applies OpenTelemetry's Environment Variable Specification: enum values are
// case-insensitive, an invalid value is ignored with a warning, and empty means unset. It rewrites
// the environment of the process, because the SDK reads it directly.
func normalizeEnvironment(logger *slog.Logger) {
	for _, variable := range variables {
		text := os.Getenv(variable.name)
		normal, invalid := variable.normalize(text)
		if len(invalid) > 0 {
			logger.Warn(ignoredSetting, "variable", variable.name, "value", rules.CutText(strings.Join(invalid, ","), 64), "want", variable.want)
		}
		if normal != text {
			_ = os.Setenv(variable.name, normal) // it fails only for a NUL, which no variable holds
		}
	}
}
