package httpapi

import (
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// CheckHost protects a node without TLS against DNS rebinding, in which another site points its own
// host name at the node. Such a page is same-origin, and may send neither Origin nor Sec-Fetch-Site,
// so only its name gives it away. IP addresses, localhost and the given names are passed to next.
func CheckHost(next http.Handler, names []string) http.Handler {
	allowed := []string{"localhost"}
	for _, name := range names {
		allowed = append(allowed, hostOf(name))
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host := hostOf(r.Host)
		if r.TLS != nil || net.ParseIP(host) != nil || slices.Contains(allowed, host) {
			next.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Cache-Control", "no-store")
		writeError(w, http.StatusForbidden, registry.Errorf(registry.CodePermissionDenied, registry.Fields{},
			"a node without TLS accepts only its own host names, to prevent DNS rebinding: use its IP address, or add %q to --http-hosts", rules.CutText(host, 256)))
	})
}

// hostOf returns the host of an address whose port is optional, in lower case and without a final dot.
func hostOf(addr string) string {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		host = strings.Trim(addr, "[]")
	}
	return strings.ToLower(strings.TrimSuffix(host, "."))
}
