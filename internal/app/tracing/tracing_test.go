package tracing

import (
	"bytes"
	"context"
	"encoding/pem"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const (
	viaProtobuf = "application/x-protobuf"
	viaJSON     = "application/json"
	viaGRPC     = "application/grpc"
)

type export struct{ contentType, body string }

// startCollector returns the URL of a collector for all three protocols, and what it receives.
func startCollector(t *testing.T) (string, <-chan export) {
	exports := make(chan export, 1)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		select {
		case exports <- export{r.Header.Get("Content-Type"), string(body)}:
		default:
		}
		if r.Header.Get("Content-Type") == viaGRPC {
			w.Header().Set("Content-Type", viaGRPC)
			w.Header().Set("Trailer", "Grpc-Status")
			w.Write(make([]byte, 5)) // the frame of an empty message
			w.Header().Set("Grpc-Status", "0")
		}
	}))
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetHTTP1(true)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	t.Cleanup(server.Close)
	return server.URL, exports
}

func TestNoSettingIsFatal(t *testing.T) {
	secure := httptest.NewTLSServer(nil)
	secure.Close()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		// settings are separated by semicolons. via is empty if tracing must be off.
		settings, via, warning, sent string
	}{
		{settings: "OTEL_EXPORTER_OTLP_ENDPOINT="},
		{settings: "OTEL_EXPORTER_OTLP_ENDPOINT=;OTEL_TRACES_EXPORTER=zipkin", warning: "value=zipkin"},
		{settings: "OTEL_TRACES_EXPORTER=NONE"},
		{settings: "OTEL_SDK_DISABLED=True"},
		{settings: "OTEL_SDK_DISABLED=1", via: viaProtobuf, warning: "OTEL_SDK_DISABLED"},
		{settings: "OTEL_TRACES_EXPORTER=", via: viaProtobuf},
		{settings: "OTEL_TRACES_EXPORTER=console, OTLP", via: viaProtobuf, warning: "value=console"},
		{settings: "OTEL_TRACES_EXPORTER=zipkin", via: viaProtobuf, warning: "value=zipkin"},
		{settings: "OTEL_EXPORTER_OTLP_PROTOCOL=GRPC", via: viaGRPC},
		{settings: "OTEL_EXPORTER_OTLP_PROTOCOL=HTTP/JSON", via: viaJSON},
		{settings: "OTEL_EXPORTER_OTLP_PROTOCOL=thrift", via: viaProtobuf, warning: "value=thrift"},
		{settings: "OTEL_EXPORTER_OTLP_PROTOCOL=http/json;OTEL_EXPORTER_OTLP_TRACES_PROTOCOL=grpc", via: viaGRPC},
		{settings: "OTEL_EXPORTER_OTLP_PROTOCOL=grpc;OTEL_EXPORTER_OTLP_TRACES_PROTOCOL=thrift", via: viaGRPC, warning: "TRACES_PROTOCOL"},
		{settings: "OTEL_RESOURCE_ATTRIBUTES=env=Prod,", via: viaProtobuf, sent: "Prod"},
		{settings: "OTEL_RESOURCE_ATTRIBUTES=oops,env=Prod", via: viaProtobuf, warning: "value=oops", sent: "Prod"},
		{settings: "OTEL_TRACES_SAMPLER=sometimes", via: viaProtobuf, warning: ignoredSetting},
		{settings: "OTEL_EXPORTER_OTLP_COMPRESSION=zstd", via: viaProtobuf, warning: "OTEL_EXPORTER_OTLP_COMPRESSION"},
		{settings: "OTEL_EXPORTER_OTLP_TIMEOUT=10s", via: viaProtobuf, warning: "OTEL_EXPORTER_OTLP_TIMEOUT"},
		{settings: "OTEL_BSP_MAX_QUEUE_SIZE=999999999999999999", via: viaProtobuf, warning: "OTEL_BSP_MAX_QUEUE_SIZE"},
		{settings: "OTEL_BSP_SCHEDULE_DELAY=-1", via: viaProtobuf, warning: "OTEL_BSP_SCHEDULE_DELAY"},
		{settings: "OTEL_SPAN_EVENT_COUNT_LIMIT=many", via: viaProtobuf, warning: "value=many"},
		// A CA for an http:// endpoint is a contradiction.
		{settings: "OTEL_EXPORTER_OTLP_CERTIFICATE=" + ca, warning: "tracing is disabled"},
	} {
		t.Run(test.settings, func(t *testing.T) {
			for _, setting := range os.Environ() {
				if name, _, _ := strings.Cut(setting, "="); strings.HasPrefix(name, "OTEL_") {
					t.Setenv(name, "")
				}
			}
			url, exports := startCollector(t)
			t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", url)
			for setting := range strings.SplitSeq(test.settings, ";") {
				name, value, _ := strings.Cut(setting, "=")
				t.Setenv(name, value)
			}
			var log bytes.Buffer
			provider := Open(t.Context(), "n1", "test", slog.New(slog.NewTextHandler(&log, nil)))
			if got := log.String(); !strings.Contains(got, test.warning) || test.warning == "" && got != "" {
				t.Errorf("want the warning %q, got %q", test.warning, got)
			}
			if provider != nil {
				defer provider.Shutdown(context.Background())
			}
			if on := provider != nil; on != (test.via != "") {
				t.Fatalf("tracing is enabled: %v", on)
			} else if !on {
				return
			}
			_, span := provider.Tracer("test").Start(t.Context(), "call")
			span.End()
			if err := provider.ForceFlush(t.Context()); err != nil {
				t.Fatal(err)
			}
			select {
			case got := <-exports:
				if got.contentType != test.via || !strings.Contains(got.body, test.sent) {
					t.Errorf("want %s with %q, got %q", test.via, test.sent, got)
				}
			default:
				t.Errorf("the collector received nothing: %s", &log)
			}
		})
	}
}

func FuzzNormalizedValuesAreValid(f *testing.F) {
	for _, seed := range []string{"", " GRPC ", "otlp,,Console", "a=b,=c,d", "+7", "-1", "\xff"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, variable := range variables {
			normal, _ := variable.normalize(text)
			if again, invalid := variable.normalize(normal); again != normal || len(invalid) > 0 {
				t.Errorf("%s: %q becomes %q, and then %q without %q", variable.name, text, normal, again, invalid)
			}
		}
	})
}
