//go:build slow

package console_test

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
)

// proxyTo forwards requests to a node, after it has read their whole body.
//
// An HTTP/1 server closes the request's body once the response begins. If the node responded before
// a plain ReverseProxy had read the end of that body, the proxy would cut the response short.
func proxyTo(addr string) http.Handler {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: addr})
	proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			panic(http.ErrAbortHandler)
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		proxy.ServeHTTP(w, r)
	})
}
