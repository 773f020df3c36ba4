package registry

import (
	"context"
	"iter"
)

// Pagination limits. A page is also cut off at MaxPageBytes, or after MaxPageExamined rows have
// been scanned, so it may be short or even empty. A list is complete only when [Page.NextToken] is
// empty. See spec A15.
const (
	DefaultPageSize = 500
	MaxPageSize     = 5000
	MaxPageBytes    = 1 << 20
	MaxPageExamined = 10_000
)

// PageRequest requests one page of a list. The zero value requests the first page.
type PageRequest struct {
	// Size is the number of rows requested, at most [MaxPageSize]. 0 means [DefaultPageSize].
	Size int
	// Token is the NextToken of the previous page.
	Token string
}

// Page is one page of a list, read at a single point in time. The pages together are not a
// snapshot, but a row that matches throughout the listing appears exactly once.
type Page[T any] struct {
	Items []T
	// NextToken requests the next page. It is empty on the last page.
	NextToken string
}

// Each returns an iterator over a paginated list that fetches pages as needed:
//
//	for record, err := range registry.Each(ctx, r.ListNonTerminal) { … }
//
// On the first error it yields that error with a zero item and stops.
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

// Collect fetches all pages of a list and returns their items.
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

// StatusFilter selects records by state. The zero value means [StatusRunning], or [StatusAny] in a
// filter by finish time.
type StatusFilter uint8

// Values of [StatusFilter]. The filter for a [ProcessState] has that state's number.
const (
	StatusRunning   StatusFilter = StatusFilter(StateRunning)
	StatusCompleted StatusFilter = StatusFilter(StateCompleted)
	StatusFailed    StatusFilter = StatusFilter(StateFailed)
	StatusCancelled StatusFilter = StatusFilter(StateCancelled)
	StatusAbandoned StatusFilter = StatusFilter(StateAbandoned)
	StatusAny       StatusFilter = 6
)

// ProcessListFilter selects the records that match all of its non-zero fields. The zero value
// selects running processes.
type ProcessListFilter struct {
	// Definition matches identity.definition, compared as a JSON value.
	Definition JSON         `codec:"1,omitempty"`
	Status     StatusFilter `codec:"2,omitempty"`
	// Waiting matches on whether the record has a wait.
	Waiting *bool `codec:"3,omitempty"`
	// Kind matches the kind in the record's identity.
	Kind string `codec:"4,omitempty"`
	// Labels matches records that have all of these labels.
	Labels []Label `codec:"5,omitempty"`
	// IDPrefix matches the start of the process ID.
	IDPrefix string `codec:"6,omitempty"`
	// Owner matches the owner ID of the live lease.
	Owner string `codec:"7,omitempty"`
	// CausedBy matches the ID of the process that caused this one.
	CausedBy string `codec:"8,omitempty"`
	// The time ranges are on the cluster clock. Since is inclusive, Until is exclusive, and 0 means
	// unbounded. An unfinished process has no finish time.
	RegisteredSinceMs uint64 `codec:"9,omitempty"`
	RegisteredUntilMs uint64 `codec:"10,omitempty"`
	EndedSinceMs      uint64 `codec:"11,omitempty"`
	EndedUntilMs      uint64 `codec:"12,omitempty"`
	// Stuck matches running processes that are failing, have no retry left, or are neglected. A
	// process is failing while a step is being retried, and from a failed attempt until a later one
	// ends without a failure. It is neglected if its record has not changed for [StuckAfterMs],
	// although it is not leased, waiting, throttled, or queued behind others of its kind. An
	// [ExternallyOwned] process is not stuck because a holder of its lease went away, and a lock never is.
	Stuck bool `codec:"13,omitempty"`
	// Code matches the failure code with which the process finished. A running process matches only
	// while it is failing, by the code of its newest failed attempt or failing step.
	Code string `codec:"14,omitempty"`
	// Roots omits the processes that another one caused, except detached children and the copies
	// that `holdfast job retry` makes of unsuccessful processes.
	Roots bool `codec:"15,omitempty,format=3"`
	// HandlerVersion matches [ProcessRuns.HandlerVersion], from 0 to 1,000. A job that no handler
	// has begun does not match 0, because it will take the version of its first worker.
	HandlerVersion *uint32 `codec:"16,omitempty,format=4"`
	// Key matches the serial, unique or debounce key, or one of the limit keys.
	Key string `codec:"17,omitempty,format=5"`
}

// StuckAfterMs is how long a running process can go unchanged before it counts as stuck.
const StuckAfterMs = 60 * 60 * 1000
