package registry

import "context"

// Conversations has the calls for jobs that read signals for a long time. Implementations are safe
// for concurrent use. See spec 15.
type Conversations interface {
	// ContinueAsNew replaces a leased job with a new generation that has another input and only the
	// unread signals, and releases the lease. largeInput is the input's value, if input is only its
	// placeholder. A repeat changes nothing.
	//
	// Errors: InvalidArgument (also if an attached child is unfinished), TooLarge, NotFound, Fenced,
	// Terminal, Busy (the job is to be canceled or abandoned).
	ContinueAsNew(ctx context.Context, processID string, input JSON, largeInput *LargeValue, fence Fence) error

	// SignalOrRegister sends a signal to the job that holds the registration's unique key, or registers
	// the job with that signal, and returns the record of whichever job has it. A repeat with the same ID
	// changes nothing.
	//
	// Errors: InvalidArgument, TooLarge, AlreadyExists (the ID was used for another job or signal), Busy
	// (the holder is to be canceled or abandoned), QuotaExceeded.
	SignalOrRegister(ctx context.Context, registration ProcessRegistration, name string, value JSON) (ProcessRecord, error)
}

// MaxSignalIDs is how many request IDs of signals a job retains from the generations that it has left
// with [Conversations.ContinueAsNew].
const MaxSignalIDs = 10_000
