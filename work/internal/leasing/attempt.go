// Package leasing has what an attempt reads and writes under its lease:
// the journal, the results of children, permits, large values and output streams. It runs no handler.
package leasing

import (
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/internal/slots"
)

// ErrWaiting means that the attempt has yielded, or that its job is suspended.
var ErrWaiting = errors.New("job is suspended: return this error from the handler")

// Shared is what the attempts of one worker have in common.
type Shared struct {
	Registry registry.Registry
	Logger   *slog.Logger
	// Clock measures how long leases are trusted.
	Clock func() time.Duration
	// Code is work.Code, whose errors cannot move here: journals have the name of their type.
	Code     func(code string, err error) error
	Journals JournalCache
	Sender   OutputSender

	uploads unusedUploads
	// warned has the warnings about handlers that have been logged.
	warned sync.Map
	// warnedFull is when the worker last logged that the cluster's state is full.
	warnedFull atomic.Pointer[time.Time]
}

// Owner runs the handler of an attempt.
type Owner interface {
	// NoteCancelRequest is called with the journal's lock.
	NoteCancelRequest(event *registry.ProcessEvent)
	// StopRequested reports whether the job is to be canceled or abandoned.
	StopRequested() bool
	// StopsWaiting reports whether the attempt has to end, and so must not wait for room or for a slot.
	StopsWaiting() bool
	// VacateSlot offers the slot of a blocked attempt to other jobs, and reports whether the attempt has yielded.
	VacateSlot(blockedAt time.Time) bool
	// KeepsLease reports whether the attempt cannot yield now, however long it has waited.
	KeepsLease() bool
}

// Attempt reads and writes one job under one lease.
type Attempt struct {
	Shared  *Shared
	Owner   Owner
	Process registry.ProcessRecord
	Granted registry.ProcessLease
	// Lease is nil until client.Keep has returned it.
	Lease *client.Lease
	// Number counts the job's dispatches, from 1.
	Number uint64
	// Sent is when the claim was sent, and Began when its response arrived.
	Sent, Began time.Duration
	// EmptyLog means that the job had no events when it was claimed.
	EmptyLog bool
	// OnlyReplays is set in a deploy check and in a replay test.
	OnlyReplays bool
	Journal     Journal
	Slots       *slots.Table
	Slot        slots.Use
	// LoadsInput is set during the download of the input, Transferred after any upload or download, and
	// Yielded once the attempt is giving up its slot.
	LoadsInput, Transferred, Yielded atomic.Bool
	// These are the sizes of the values that it is writing, and of the large ones that it has read.
	UnstoredBytes, downloadedBytes atomic.Int64

	// outbox is nil until the handler writes to a stream.
	outbox atomic.Pointer[outbox]
}

// ID returns the ID of the job.
func (a *Attempt) ID() string { return a.Process.ID }

// Kind returns the kind of the job.
func (a *Attempt) Kind() string { return a.Process.Identity.Kind }
