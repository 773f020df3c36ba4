// Package console is the page for people at /ui/: what needs a look, the work by
// kind, and each process as a timeline. It is files for a browser, which asks the
// JSON API of the same node for everything else, and reads events through
// [JournalHandler].
package console

import (
	"embed"
	"io/fs"
	"net/http"
	"strings"
)

// Prefix is where the page is.
const Prefix = "/ui/"

//go:embed ui
var files embed.FS

// policy lets the page load nothing but its own files, and call nothing but its
// node. Text cannot become HTML or a script, whatever a process is called.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"form-action 'self'; base-uri 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// Handler serves the page under Prefix. Every address without a file is one of its
// views.
func Handler() http.Handler {
	ui, err := fs.Sub(files, "ui")
	if err != nil {
		panic(err) // the name is a constant
	}
	serve := http.StripPrefix(Prefix, http.FileServerFS(ui))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		header := w.Header()
		header.Set("Content-Security-Policy", policy)
		header.Set("X-Content-Type-Options", "nosniff")
		header.Set("Referrer-Policy", "no-referrer")
		// After an upgrade of the node the next look shows the new page.
		header.Set("Cache-Control", "no-cache")
		if !strings.Contains(r.URL.Path, ".") {
			http.ServeFileFS(w, r, ui, "index.html")
			return
		}
		serve.ServeHTTP(w, r)
	})
}
