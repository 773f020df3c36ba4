package main

import (
	"embed"
	"encoding/json"
	"errors"
	"io/fs"
	"net/http"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

//go:embed page
var files embed.FS

// newSite returns the page and its API. The answer's text does not pass through here: the page reads it
// from the nodes.
func newSite(c *client.Client, nodeURLs []string, tokenTTL time.Duration) http.Handler {
	mux := http.NewServeMux()
	page, _ := fs.Sub(files, "page") // the name is valid
	mux.Handle("GET /", http.FileServerFS(page))

	mux.HandleFunc("POST /runs", func(w http.ResponseWriter, r *http.Request) {
		var t task
		if json.NewDecoder(r.Body).Decode(&t) != nil || t.Question == "" || t.ApprovalSeconds < 1 || t.ApprovalSeconds > 86400 {
			http.Error(w, "expected a question, and approval_seconds from 1 to 86400", http.StatusBadRequest)
			return
		}
		job, err := work.Submit(r.Context(), c, "research", t)
		respond(w, job.ID, err)
	})

	// handleRun adds a route for one run. A real application checks here that the run is the user's.
	handleRun := func(pattern string, handle func(http.ResponseWriter, *http.Request, work.Job)) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			switch job, err := work.Status(r.Context(), c, r.PathValue("id")); {
			case err != nil:
				respond(w, nil, err)
			case job.Kind != "research":
				http.NotFound(w, r)
			default:
				handle(w, r, job)
			}
		})
	}
	handleRun("GET /runs/{id}", func(w http.ResponseWriter, r *http.Request, job work.Job) {
		view, err := viewOf(r.Context(), c, job)
		respond(w, view, err)
	})
	handleRun("POST /runs/{id}/token", func(w http.ResponseWriter, r *http.Request, job work.Job) {
		token, err := work.StreamToken(r.Context(), c, job.ID, "answer", tokenTTL)
		respond(w, map[string]any{"token": token.Token, "nodes": nodeURLs}, err)
	})
	handleRun("POST /runs/{id}/approval", func(w http.ResponseWriter, r *http.Request, job work.Job) {
		var answer struct {
			Number   uint64 `json:"number,string"`
			Approved bool   `json:"approved"`
		}
		if err := json.NewDecoder(r.Body).Decode(&answer); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		respond(w, nil, work.Answer(r.Context(), c, job.ID, answer.Number, answer.Approved))
	})
	handleRun("POST /runs/{id}/stop", func(w http.ResponseWriter, r *http.Request, job work.Job) {
		respond(w, nil, work.Cancel(r.Context(), c, job.ID, "stopped from the page"))
	})
	return http.NewCrossOriginProtection().Handler(mux)
}

func respond(w http.ResponseWriter, value any, err error) {
	switch {
	case errors.Is(err, registry.ErrNotFound):
		http.Error(w, err.Error(), http.StatusNotFound)
	case errors.Is(err, registry.ErrTerminal), errors.Is(err, work.ErrQuestionClosed):
		http.Error(w, err.Error(), http.StatusConflict)
	case err != nil:
		http.Error(w, err.Error(), http.StatusBadGateway)
	default:
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(value)
	}
}
