//go:build unix

package chaos

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/probe"
)

// handler serves the nodes' clocks, the reports and the payments of a round.
func (d *round) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /nodes", d.serveClock)
	mux.HandleFunc("POST /nodes", d.serveReports)
	mux.HandleFunc("POST /workers/{worker}", d.serveReports)
	effects := d.servePayment
	if d.Locks {
		effects = d.serveStore
	}
	mux.HandleFunc("/effects/{worker}", effects)
	mux.HandleFunc("/effects/{worker}/{name...}", effects)
	return mux
}

func (d *round) serveClock(w http.ResponseWriter, _ *http.Request) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.clockJumped {
		fmt.Fprint(w, clockOffset)
	}
}

func (d *round) serveReports(w http.ResponseWriter, r *http.Request) {
	for decoder := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxRequestBytes)); ; {
		var report probe.Report
		if err := decoder.Decode(&report); err != nil {
			if err != io.EOF {
				http.Error(w, err.Error(), http.StatusBadRequest)
			}
			return
		}
		id := r.PathValue("worker")
		if id == "" {
			id = d.proxy.Dialer(report.Peer)
		}
		d.mu.Lock()
		var sprung *trap
		switch from := d.byID[id]; {
		case from == nil: // it is the kit itself, --submit or --check
		case d.Locks:
			if d.history.recordLock(d.now(), from.worker, report) {
				sprung = d.spring(from, report.Job, afterGrant)
			}
		default:
			a := d.history.record(d.now(), from.worker, report)
			sprung = d.spring(from, report.Job, momentOf(report.Event, a))
		}
		d.mu.Unlock()
		sprung.hold()
	}
}

func (d *round) servePayment(w http.ResponseWriter, r *http.Request) {
	p, err := readPayment(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	d.mu.Lock()
	from := d.byID[r.PathValue("worker")]
	if from == nil {
		d.mu.Unlock()
		http.Error(w, "use the address in $HOLDFAST_EFFECTS", http.StatusNotFound)
		return
	}
	p.at, p.worker, p.name = d.now(), from.worker, strings.Trim(p.name, "/")
	id := d.service.pay(p)
	d.history.payments = append(d.history.payments, p)
	var sprung *trap
	if p.done {
		sprung = d.spring(from, p.job, moment{event: paid})
	}
	d.mu.Unlock()
	sprung.hold()
	answerPayment(w, r, p.spoiled, id)
}

func (d *round) serveStore(w http.ResponseWriter, r *http.Request) {
	lock, token, err := readStoreWrite(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	d.mu.Lock()
	from := d.byID[r.PathValue("worker")]
	if from != nil {
		err = d.history.locks.store(d.now(), from.worker, lock, token)
	}
	d.mu.Unlock()
	switch {
	case from == nil:
		http.Error(w, "use the address in $HOLDFAST_EFFECTS", http.StatusNotFound)
	case err != nil:
		http.Error(w, err.Error(), http.StatusConflict)
	default:
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintln(w, "{}")
	}
}

// trap catches a worker at a moment. The worker's request waits until the fault has struck.
type trap struct {
	moment moment
	// worker and job are set when sprung is closed.
	worker          *workerProcess
	job             string
	sprung, release chan struct{}
}

// spring returns the trap if this moment springs it. It needs the lock.
func (d *round) spring(w *workerProcess, job string, m moment) *trap {
	t := d.trap
	if t == nil || !t.moment.matches(m) || w.struck || w.to != 0 {
		return nil
	}
	t.worker, t.job, d.trap = w, job, nil
	close(t.sprung)
	return t
}

func (t *trap) hold() {
	if t != nil {
		<-t.release
	}
}

// awaitMoment returns nil if the moment has not come in time. Otherwise the caller closes release.
func (d *round) awaitMoment(ctx context.Context, m moment, limit time.Duration, idle <-chan struct{}) *trap {
	t := &trap{moment: m, sprung: make(chan struct{}), release: make(chan struct{})}
	d.locked(func(*history) { d.trap = t })
	select {
	case <-t.sprung:
	case <-time.After(limit):
	case <-idle:
	case <-ctx.Done():
	}
	d.locked(func(*history) { d.trap = nil })
	if !isClosed(t.sprung) {
		return nil
	}
	return t
}
