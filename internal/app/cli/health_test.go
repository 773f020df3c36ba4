package cli

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
)

func TestHealth(t *testing.T) {
	answers := http.NewServeMux()
	answers.HandleFunc("/healthz", func(w http.ResponseWriter, _ *http.Request) { w.Write([]byte("ok\n")) })
	answers.HandleFunc("/readyz", func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "not ready: n3 is missing", http.StatusServiceUnavailable)
	})
	plain, secured := httptest.NewServer(answers), httptest.NewTLSServer(answers)
	defer plain.Close()
	defer secured.Close()
	port := func(s *httptest.Server) string { return s.URL[strings.LastIndex(s.URL, ":"):] }

	d := newDesk(t)
	d.env["HOLDFAST_HTTP_ADDR"] = "0.0.0.0" + port(plain)
	if text := d.must("health"); text != "ok\n" {
		t.Errorf("it says %q", text)
	}
	if got := d.run("health", "--ready"); got.code != cmdline.ExitError || !strings.Contains(got.stderr, "n3 is missing") {
		t.Errorf("a node that is not ready: exit code %d, %q", got.code, got.stderr)
	}
	if got := d.run("health", "--http-addr", port(secured)); got.code != cmdline.ExitError {
		t.Errorf("a node with certificates, asked without: exit code %d", got.code)
	}
	d.must("health", "--http-addr", port(secured), "--tls-ca", "ca.pem")
	plain.Close()
	if got := d.run("health"); got.code != cmdline.ExitError {
		t.Errorf("nobody there: exit code %d", got.code)
	}
	if got := d.run("health", "--http-addr", "8400"); got.code != cmdline.ExitUsage {
		t.Errorf("no address: exit code %d", got.code)
	}
}
