// Package console serves the web console at /ui/: jobs that need attention, queues by kind, open
// questions, and the run of each job. It consists of embedded static files. The browser reads events
// through [JournalHandler], its permissions from [CallerPath], and everything else from the JSON API
// of the same node.
package console

import (
	"crypto/sha256"
	"embed"
	"fmt"
	"io/fs"
	"net/http"
	"slices"
	"strings"
	"sync"
)

// Prefix is the URL path of the console.
const Prefix = "/ui/"

//go:embed ui
var files embed.FS

// pages has the names of the pages in ui/main.js.
var pages = []string{"", "inbox", "processes", "process", "failures", "activity", "workers", "schedules", "limits", "locks", "lock", "bulks", "nodes"}

// policy is the Content Security Policy. The console may load only its own files and call only its
// own node, and user-supplied text can never be interpreted as HTML or script.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"form-action 'self'; base-uri 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// entityTag identifies this build's files, which have no modification time to revalidate by.
var entityTag = sync.OnceValue(func() string {
	hash := sha256.New()
	// Embedded files are always readable.
	_ = fs.WalkDir(files, ".", func(path string, _ fs.DirEntry, _ error) error {
		content, _ := files.ReadFile(path)
		fmt.Fprintf(hash, "%s %d\n%s", path, len(content), content)
		return nil
	})
	return fmt.Sprintf(`"%x"`, hash.Sum(nil)[:16])
})

// Handler serves the console under [Prefix]. Every page is a client-side route and gets index.html.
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
		// Always revalidate, so that browsers load the new console after an upgrade.
		header.Set("Cache-Control", "no-cache")
		switch name := strings.TrimPrefix(r.URL.Path, Prefix); {
		case slices.Contains(pages, name):
			header.Set("ETag", entityTag())
			http.ServeFileFS(w, r, ui, "index.html")
		case strings.Contains(name, ".") && !strings.Contains(name, "/"):
			header.Set("ETag", entityTag())
			serve.ServeHTTP(w, r)
		default:
			serveUnknownPage(w, r)
		}
	})
}
