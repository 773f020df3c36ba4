// Package profiles serves Go's runtime profiles. It is separate from package node because importing it
// also registers them on [http.DefaultServeMux], which an embedded node must not do.
package profiles

import (
	"net/http"
	"net/http/pprof"
)

// Handler serves the paths under /debug/pprof/.
func Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("/debug/pprof/", pprof.Index)
	mux.HandleFunc("/debug/pprof/cmdline", pprof.Cmdline)
	mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	return mux
}
