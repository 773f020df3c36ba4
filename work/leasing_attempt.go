package work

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

// errWaiting means that the attempt has yielded, or that its job is suspended.
var errWaiting = errors.New("job is suspended: return this error from the handler")

// shared is what the attempts of one worker have in common.
type shared struct {
	registry registry.Registry
	logger   *slog.Logger
	// clock measures how long leases are trusted.
	clock func() time.Duration
	// code is work.Code, whose errors cannot move here: journals have the name of their type.
	code     func(code string, err error) error
	journals journalCache
	sender   streamSender

	uploads unusedUploads
	// warned has the warnings about handlers that have been logged.
	warned sync.Map
	// warnedFull is when the worker last logged that the cluster's state is full.
	warnedFull atomic.Pointer[time.Time]
}

// owner runs the handler of an attempt. The first three methods are called with the journal's lock.
type owner interface {
	// journalLoaded follows the first read.
	journalLoaded()
	// journalChanged follows each entry that a read has added.
	journalChanged()
	noteCancelRequest(event *registry.ProcessEvent)
	// stopRequested reports whether the job is to be canceled or abandoned.
	stopRequested() bool
	// stopsWaiting reports whether the attempt has to end, and so must not wait for room or for a slot.
	stopsWaiting() bool
	// vacateSlot offers the slot of a blocked attempt to other jobs, and reports whether the attempt has yielded.
	vacateSlot(blockedAt time.Time) bool
	// keepsLease reports whether the attempt cannot yield now, however long it has waited.
	keepsLease() bool
}

// leased reads and writes one job under one lease.
type leased struct {
	shared  *shared
	owner   owner
	process registry.ProcessRecord
	granted registry.ProcessLease
	// lease is nil until the cluster has confirmed the claim.
	lease *client.Lease
	// number counts the job's dispatches, from 1.
	number uint64
	// sent is when the claim was sent, and began when its response arrived.
	sent, began time.Duration
	// emptyLog means that the job had no events when it was claimed.
	emptyLog bool
	// onlyReplays is set in a deploy check and in a replay test.
	onlyReplays bool
	journal     runJournal
	slots       *slots.Table
	slot        slots.Use
	// loadsInput is set during the download of the input, transferred after any upload or download, and
	// yielded once the attempt is giving up its slot.
	loadsInput, transferred, yielded atomic.Bool
	// These are the sizes of the values that it is writing, and of the large ones that it has read.
	unstoredBytes, downloadedBytes atomic.Int64

	// outbox is nil until the handler writes to a stream.
	outbox atomic.Pointer[outbox]
	// The journal's lock guards lastPermitRun.
	lastPermitRun uint64
}

// ID returns the ID of the job.
func (r *leased) ID() string { return r.process.ID }

// Kind returns the kind of the job.
func (r *leased) Kind() string { return r.process.Identity.Kind }
