package registry

import "context"

// Search finds processes for people. It is safe for concurrent use. Spec 5.49.
type Search interface {
	// SearchProcesses reads a page of the processes that match, in an order, and counts them all. Each
	// call looks at all processes, so a program that wants every one uses ListProcesses. Errors:
	// InvalidArgument, TooLarge, Unsupported.
	SearchProcesses(ctx context.Context, query ProcessQuery, page PageRequest) (SearchResult, error)
}

// ProcessQuery selects processes and orders them.
type ProcessQuery struct {
	Filter ProcessListFilter
	// Order is OrderNewest if it is zero.
	Order ProcessOrder
	// NeedsLook keeps only the processes that a person has to act on. Without a status in the filter
	// they may have any.
	NeedsLook bool
}

// ProcessOrder is the order of a search. The greatest value comes first.
type ProcessOrder uint8

// The orders.
const (
	// OrderNewest is by registration, or by the beginning of the present life.
	OrderNewest ProcessOrder = 1
	// OrderEnded is by the time of the end. Processes that run come last.
	OrderEnded ProcessOrder = 2
	// OrderDuration is by the time from the first start to the end, or to now.
	OrderDuration ProcessOrder = 3
	// OrderAttempts is by ProcessRuns.Attempts.
	OrderAttempts ProcessOrder = 4
)

// SearchResult is a page of a search.
type SearchResult struct {
	Records []ProcessRecord
	// NextPageToken is empty on the last page.
	NextPageToken string
	// Total counts the processes that match, on all pages.
	Total uint64
}
