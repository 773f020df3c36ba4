package httpapi

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
)

// A node with --insecure, or in a container, gets its requests at an address that is not loopback.
func TestCheckHost_BeyondLoopback(t *testing.T) {
	handler := CheckHost(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}), []string{"n1:7400", ":8400"})
	ctx := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 8400})
	for url, want := range map[string]int{
		"http://n1:8400/": http.StatusOK, "http://localhost:8401/": http.StatusOK, "http://192.0.2.1:8400/": http.StatusOK,
		"http://rebound.example:8400/": http.StatusForbidden, "https://any.example:8400/": http.StatusOK,
	} {
		response := httptest.NewRecorder()
		handler.ServeHTTP(response, httptest.NewRequestWithContext(ctx, http.MethodGet, url, nil))
		if response.Code != want {
			t.Errorf("%s: status %d, want %d", url, response.Code, want)
		}
	}
}
