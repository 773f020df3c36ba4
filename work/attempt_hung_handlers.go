package work

import (
	"context"
	"slices"
	"time"
)

// This file handles handlers that ignore their contexts. Go cannot end a goroutine, so the worker
// reports them, and replaces a limited number of their slots. Spec 7.2.

// hungLimit returns how many hung handlers may give up their slots.
func (w *Worker) hungLimit() int {
	switch {
	case w.maxHung != nil:
		return *w.maxHung
	case w.concurrency == 1: // applications use a single slot as a lock
		return 0
	}
	return w.concurrency
}

// noteOver starts the time that a handler has to return, because its lease is lost or its job has
// finished. The caller holds the lock.
func (r *attempt) noteOver() {
	if r.hangTimer == nil && r.over != nil {
		r.hangTimer = time.AfterFunc(r.worker.stopTimeout, r.hang)
	}
}

// watchLease calls noteOver when the lease is lost, until stop is called.
func (r *attempt) watchLease() (stop func() bool) {
	return context.AfterFunc(r.lease.Context(), func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.noteOver()
	})
}

// hang counts the handler as hung until it returns.
func (r *attempt) hang() {
	select {
	case <-r.over:
		return
	case <-r.slots.Ctx.Done(): // the drain reports it
		return
	default:
	}
	w := r.worker
	hung, replaced := r.slots.AddHung(1)
	message := "handler has not returned after its attempt was over; giving its slot to another job"
	if !replaced {
		message = "handler has not returned after its attempt was over, and keeps its slot; restart the worker, or raise work.WithMaxHung"
	}
	w.logger.Error(message, "job", r.ID(), "kind", r.Kind(), "steps", r.runningSteps(), "hung", hung)
	w.noteHung(1)

	<-r.over
	r.slots.AddHung(-1)
	w.noteHung(-1)
}

// noteHung changes the count that the worker reports to the cluster.
func (w *Worker) noteHung(change int32) {
	w.hung.Add(change)
	select {
	case w.reportDue <- struct{}{}:
	default:
	}
}

func (r *attempt) runningSteps() (names []string) {
	j := &r.journal
	j.mu.Lock()
	defer j.mu.Unlock()
	if r.handler == nil {
		return nil
	}
	for s := range r.handler.running {
		names = append(names, s.source)
	}
	slices.Sort(names)
	return names
}
