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
func (a *attempt) noteOver() {
	if a.hangTimer == nil && a.over != nil {
		a.hangTimer = time.AfterFunc(a.worker.stopTimeout, a.hang)
	}
}

// watchLease calls noteOver when the lease is lost, until stop is called.
func (a *attempt) watchLease() (stop func() bool) {
	return context.AfterFunc(a.Lease.Context(), func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.noteOver()
	})
}

// hang counts the handler as hung until it returns.
func (a *attempt) hang() {
	select {
	case <-a.over:
		return
	case <-a.Slots.Ctx.Done(): // the drain reports it
		return
	default:
	}
	w := a.worker
	hung, replaced := a.Slots.AddHung(1)
	message := "handler has not returned after its attempt was over; giving its slot to another job"
	if !replaced {
		message = "handler has not returned after its attempt was over, and keeps its slot; restart the worker, or raise work.WithMaxHung"
	}
	w.logger.Error(message, "job", a.ID(), "kind", a.Kind(), "steps", a.runningSteps(), "hung", hung)
	w.noteHung(1)

	<-a.over
	a.Slots.AddHung(-1)
	w.noteHung(-1)
}

// noteHung changes the count that the worker reports to the cluster.
func (w *Worker) noteHung(change int32) {
	w.hung.Add(change)
	w.reportSoon()
}

func (a *attempt) runningSteps() (names []string) {
	j := &a.Journal
	j.Lock()
	defer j.Unlock()
	if a.handler == nil {
		return nil
	}
	for s := range a.handler.running {
		names = append(names, s.source)
	}
	slices.Sort(names)
	return names
}
