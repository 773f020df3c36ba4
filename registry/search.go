package registry

import "context"

// Search runs interactive queries over processes. Implementations are safe for concurrent use. See
// spec 5.49.
type Search interface {
	// SearchProcesses returns a sorted page of the matching processes, and their total count. Every
	// call scans all processes, so use [Processes.ListProcesses] to iterate over them.
	//
	// Errors: InvalidArgument, TooLarge.
	SearchProcesses(ctx context.Context, query ProcessQuery, page PageRequest) (SearchResult, error)
}

// ProcessQuery filters and sorts processes.
type ProcessQuery struct {
	Filter ProcessListFilter
	// Order defaults to [OrderNewest].
	Order ProcessOrder
	// NeedsLook selects only processes that need an operator's attention. If the filter has no
	// status, they may be in any state.
	NeedsLook bool
}

// ProcessOrder is the sort key of a search. Results are in descending order.
type ProcessOrder uint8

// Values of [ProcessOrder].
const (
	// OrderNewest sorts by registration time, or by the start of the current generation.
	OrderNewest ProcessOrder = 1
	// OrderEnded sorts by finish time. Running processes come last.
	OrderEnded ProcessOrder = 2
	// OrderDuration sorts by the time from the first start to the finish, or to now.
	OrderDuration ProcessOrder = 3
	// OrderAttempts sorts by [ProcessRuns.Attempts].
	OrderAttempts ProcessOrder = 4
)

// SearchResult is one page of search results.
type SearchResult struct {
	Records []ProcessRecord
	// NextPageToken is empty on the last page.
	NextPageToken string
	// Total is the number of matching processes across all pages.
	Total uint64
}
