package registry

import (
	"context"
	"iter"
)

// The limits of a page. A page also ends at MaxPageBytes, or after
// MaxPageExamined rows were looked at. So it may be short or empty: a list ends
// only when NextToken is empty. Spec A15.
const (
	DefaultPageSize = 500
	MaxPageSize     = 5000
	MaxPageBytes    = 1 << 20
	MaxPageExamined = 10_000
)

// PageRequest asks for a page of a list. The zero value asks for the first
// page.
type PageRequest struct {
	// Size is the number of rows wanted, at most MaxPageSize; 0 means
	// DefaultPageSize.
	Size int
	// Token is the NextToken of the previous page.
	Token string
}

// Page is a part of a list, read at one moment. Over all pages, a row that
// matched the whole time appears exactly once. The pages together are not one
// snapshot.
type Page[T any] struct {
	Items []T
	// NextToken asks for the next page; it is empty at the end of the list.
	NextToken string
}

// Each walks a whole list, page by page:
//
//	for record, err := range registry.Each(ctx, func(ctx context.Context, p registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
//		return r.ListProcesses(ctx, filter, p)
//	}) { … }
//
// It yields the first error with a zero item, and stops.
func Each[T any](ctx context.Context, list func(context.Context, PageRequest) (Page[T], error)) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		var request PageRequest
		for {
			page, err := list(ctx, request)
			if err != nil {
				var zero T
				yield(zero, err)
				return
			}
			for _, item := range page.Items {
				if !yield(item, nil) {
					return
				}
			}
			if page.NextToken == "" {
				return
			}
			request.Token = page.NextToken
		}
	}
}

// Collect reads a whole list into memory.
func Collect[T any](ctx context.Context, list func(context.Context, PageRequest) (Page[T], error)) ([]T, error) {
	var items []T
	for item, err := range Each(ctx, list) {
		if err != nil {
			return nil, err
		}
		items = append(items, item)
	}
	return items, nil
}

// StatusFilter selects records by state. Zero means running.
type StatusFilter uint8

// The status filters. The filter for a state has the number of that state.
const (
	StatusRunning   StatusFilter = StatusFilter(StateRunning)
	StatusCompleted StatusFilter = StatusFilter(StateCompleted)
	StatusFailed    StatusFilter = StatusFilter(StateFailed)
	StatusCancelled StatusFilter = StatusFilter(StateCancelled)
	StatusAbandoned StatusFilter = StatusFilter(StateAbandoned)
	StatusAny       StatusFilter = 6
)

// ProcessListFilter selects records. The zero value selects running ones.
type ProcessListFilter struct {
	// Definition must equal identity.definition of the record as a JSON value, if
	// it is given.
	Definition JSON         `codec:"1,omitempty"`
	Status     StatusFilter `codec:"2,omitempty"`
	// Waiting tells whether the record must have a wait, if it is given.
	Waiting *bool `codec:"3,omitempty"`
	// Kind is that of the identity; none means all.
	Kind string `codec:"4,omitempty"`
	// Labels that the record must have, all of them.
	Labels []Label `codec:"5,omitempty"`
	// IDPrefix is what the id begins with.
	IDPrefix string `codec:"6,omitempty"`
	// Owner is the owner id of the live lease.
	Owner string `codec:"7,omitempty"`
	// CausedBy is the id of the process that caused it.
	CausedBy string `codec:"8,omitempty"`
	// The times are on the cluster's clock: since is included, until is not, and 0
	// is no bound. What has not ended has no time of its end.
	RegisteredSinceMs uint64 `codec:"9,omitempty"`
	RegisteredUntilMs uint64 `codec:"10,omitempty"`
	EndedSinceMs      uint64 `codec:"11,omitempty"`
	EndedUntilMs      uint64 `codec:"12,omitempty"`
	// Stuck selects what needs a look: it runs, and an attempt failed, a step is failing,
	// it may not be tried again, or its record has not changed for StuckAfterMs and it
	// waits for no time.
	Stuck bool `codec:"13,omitempty"`
	// Code is that of the failure with which the process ended, or, while it runs, of its
	// last failed attempt or its newest failing step, whichever failed later.
	Code string `codec:"14,omitempty"`
}

// StuckAfterMs is after how long without a change a running process is stuck.
const StuckAfterMs = 60 * 60 * 1000
