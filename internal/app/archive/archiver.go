package archive

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	leaseTTL = 10 * time.Second
	// renewInterval is also how often a standby tries to acquire the lease.
	renewInterval = 2 * time.Second
	// pollInterval is the pause after the backlog was empty.
	pollInterval = 250 * time.Millisecond
	maxBackoff   = 5 * time.Second
	queryTimeout = time.Minute
	// reportInterval spaces the log lines about progress, and about an error that persists.
	reportInterval = time.Minute
	expireInterval = 10 * time.Minute
)

// Config configures [Run].
type Config struct {
	Cluster  registry.Archiving
	Database *Database
	Logger   *slog.Logger
	// Linger is how long the cluster keeps a finish after the database has stored it. It gives clients time
	// to read the result, and an asynchronous standby of the database time to receive the rows.
	Linger time.Duration
	// Keep is how long the database keeps a finish, or 0 for ever.
	Keep time.Duration
	// AcceptGap is the token from the error about a gap that the operator accepts.
	AcceptGap string
	// Adopt binds the database to this cluster at the start, even if it belongs to the cluster from which
	// this one was restored.
	Adopt bool
}

type archiver struct {
	Config
	holder   string
	migrated bool
	// id is the archive's ID once the cluster and the database have agreed on it. After an error, attached
	// is false until they agree again.
	id       string
	attached bool
	// role is what was last logged about the lease.
	role string
	// answer is from the last renewal, at renewed.
	answer  registry.AnswerInfo
	renewed time.Time
	// tip is the database's, and confirmed the position of the cluster's cursor, as last seen.
	tip       cursor
	confirmed uint64
	// written is the last tip whose commit this archiver has seen succeed.
	written cursor
	// lingering has the positions that were stored, but not yet confirmed to the cluster, oldest first.
	lingering []lingering

	copied                                 int
	nextReport, nextExpiry, nextSetupCheck time.Time
	// Why the last copy and the last expiry failed, and what the role lacks. Every renewal reports them.
	copyProblem, expiryProblem, setupProblem string
}

// lingering is measured in lease time, which stops during an outage of the cluster, as its clients do.
type lingering struct{ position, untilMs uint64 }

// fatalError is an error that only an operator can resolve.
type fatalError struct{ error }

func fatal(format string, args ...any) error { return fatalError{fmt.Errorf(format, args...)} }

// Run registers the archive if necessary, and copies finished jobs whenever it has the lease. It retries
// errors other than those that need an operator, and returns nil when ctx is done.
func Run(ctx context.Context, config Config) (err error) {
	host, _ := os.Hostname()
	a := &archiver{Config: config, holder: fmt.Sprintf("%s:%d:%s", host, os.Getpid(), strings.ToLower(rand.Text()[:6]))}
	defer func() { a.release(ctx, err) }()
	var failures int
	var logged time.Time
	for {
		wait, err := a.step(ctx)
		switch {
		case ctx.Err() != nil:
			return nil
		case err == nil:
			if failures > 0 {
				a.Logger.Info("archiving has resumed")
			}
			failures, logged = 0, time.Time{}
		case errors.Is(err, errChanged):
			a.attached, wait = false, pollInterval
		case errors.As(err, new(fatalError)) || retry.Permanent(err):
			return err
		default:
			if time.Since(logged) > reportInterval {
				logged = time.Now()
				a.Logger.Warn("archiving failed; will retry", "error", err)
			}
			// Another copy may be able to reach the database.
			a.release(ctx, err)
			if !errors.As(err, new(*registry.Error)) {
				closeIdle(a.Database.db) // the server may have become read-only
			}
			wait = min(pollInterval<<min(failures, 8), maxBackoff)
			if retry.Unavailable(err) {
				wait = pollInterval // the client has backed off already
			}
			failures++
		}
		if !retry.Sleep(ctx, wait) {
			return nil
		}
	}
}

// release gives up the lease, and tells operators why. The lease expires if that fails.
func (a *archiver) release(ctx context.Context, cause error) {
	if a.id == "" {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), renewInterval)
	defer cancel()
	progress := registry.ArchiveProgress{ID: a.id, Holder: a.holder}
	if cause != nil {
		progress.Problem = joinProblems(cause.Error(), a.setupProblem)
	}
	_ = a.Cluster.AdvanceArchive(ctx, progress)
	a.attached = false
}

func joinProblems(problems ...string) string {
	problems = slices.DeleteFunc(problems, func(problem string) bool { return problem == "" })
	return journal.Truncate(strings.Join(problems, "; "))
}

// step does one round of work, and returns how long to wait for the next.
func (a *archiver) step(ctx context.Context) (time.Duration, error) {
	if !a.attached {
		if err := a.attach(ctx); err != nil {
			return 0, a.unblock(ctx, err)
		}
	}
	var err error
	if time.Since(a.renewed) >= renewInterval {
		err = a.advance(ctx, cursor{})
	}
	more := false
	if err == nil {
		a.setRole("archiving", "holder", a.holder)
		more, err = a.copy(ctx)
		err = a.unblock(ctx, err)
		a.noteCopy(err)
	}
	if errors.Is(err, registry.ErrBusy) {
		a.setRole("standing by", "reason", registry.AsError(err).Message)
		closeIdle(a.Database.db) // a standby would not notice that a SQLite file is replaced
		return renewInterval, nil
	}
	if err != nil {
		return 0, err
	}
	if a.setupProblem != "" && time.Now().After(a.nextSetupCheck) {
		if err := a.checkSetup(ctx); err != nil {
			return 0, err
		}
	}
	if a.Database.file != nil {
		a.Database.file.tidy()
	}
	if more = a.expire(ctx) || more; more {
		return 0, nil
	}
	return pollInterval, nil
}

// noteCopy keeps the database's error until a copy succeeds, so that the status shows it during retries.
func (a *archiver) noteCopy(err error) {
	if err == nil {
		a.copyProblem = ""
	} else if !errors.Is(err, errChanged) && !errors.As(err, new(*registry.Error)) {
		a.copyProblem = err.Error()
	}
}

func (a *archiver) setRole(role string, args ...any) {
	if a.role != role {
		a.role = role
		a.Logger.Info(role, append([]any{"database", a.Database.String()}, args...)...)
	}
}

func (a *archiver) progress(stored cursor) registry.ArchiveProgress {
	return registry.ArchiveProgress{
		ID: a.id, Holder: a.holder, TTLMs: uint64(leaseTTL.Milliseconds()), Stored: stored,
		Problem: joinProblems(a.copyProblem, a.setupProblem, a.expiryProblem), Description: journal.Truncate(a.Database.String()),
	}
}

// storeWithLease renews the lease for as long as a batch takes to store. To the database, a slow upload
// looks like a dead archiver, so two copies would otherwise take turns at terminating each other's.
func (a *archiver) storeWithLease(ctx context.Context, held *contents, batch *registry.BacklogPage) error {
	var renewing sync.WaitGroup
	defer renewing.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	began, progress := time.Now(), a.progress(cursor{})
	renewing.Go(func() {
		for retry.Sleep(ctx, renewInterval) {
			if took := time.Since(began); took > stallTimeout {
				progress.Problem = fmt.Sprintf("storing one batch has taken %v so far: check the database and the network", took.Round(time.Second))
			}
			_ = a.Cluster.AdvanceArchive(ctx, progress) // the transaction is safe without the lease
		}
	})
	return a.Database.store(ctx, held, batch.Archive.ClusterID, batch.Finishes)
}

// advance renews the lease, and confirms the finishes up to stored, unless that is zero.
func (a *archiver) advance(ctx context.Context, stored cursor) error {
	sent := time.Now()
	err := a.Cluster.AdvanceArchive(registry.WithOptions(ctx, registry.CallOptions{Answer: &a.answer}), a.progress(stored))
	switch registry.CodeOf(err) {
	case registry.CodeNotFound, registry.CodeInvalidArgument:
		return errChanged
	}
	a.renewed = (time.Time{})
	if err == nil {
		a.renewed, a.confirmed = sent, max(a.confirmed, stored.Position)
	}
	return err
}

// copy stores one batch, confirms what has lingered, and reports whether there is more to do.
func (a *archiver) copy(ctx context.Context) (more bool, err error) {
	if a.tip != (cursor{}) && len(a.lingering) == 0 { // an idle archiver leaves the database alone
		archive, err := a.Cluster.GetArchive(ctx)
		if err != nil || archive.Cursor == a.tip && archive.Last == a.tip.Position {
			return false, err
		}
	}
	// The database comes first. The cluster then has every finish of its own that the database has.
	held, err := a.Database.load(ctx)
	if err != nil {
		return false, err
	}
	if held.archiveID != a.id {
		return false, errChanged
	}
	batch, err := a.readBatch(ctx, held.tip)
	if errors.Is(err, errUnknownCursor) {
		a.tip, a.lingering = cursor{}, nil
		return true, a.reconcile(ctx, held)
	} else if err != nil {
		return false, err
	}
	if !held.belongsTo(&batch.Archive) {
		return false, errChanged
	}
	a.tip, a.confirmed = held.tip, batch.Archive.Cursor.Position
	if count := len(batch.Finishes); count > 0 {
		if err := a.storeWithLease(ctx, held, &batch); err != nil {
			first := batch.Finishes[0]
			return false, fmt.Errorf("store %d finishes, beginning with job %q: %w", count, first.Record.ID, err)
		}
		a.tip, a.copied = batch.Finishes[count-1].Cursor, a.copied+count
		held.spans, held.tip = append(held.spans, held.extended(batch.Finishes)...), a.tip
		a.written = a.tip
	}
	if a.copied > 0 && time.Now().After(a.nextReport) {
		a.Logger.Info("archived finished jobs", "count", a.copied, "waiting", batch.Archive.Last-a.tip.Position)
		a.copied, a.nextReport = 0, time.Now().Add(reportInterval)
	}
	return a.tip.Position < batch.Archive.Last, a.confirm(ctx, held)
}

// confirm advances the cluster's cursor past the finishes that have lingered. held has just been read, so
// it never confirms what a failover of the database has lost in the meantime.
func (a *archiver) confirm(ctx context.Context, held *contents) error {
	// A database that went back has stored these again, or will.
	for n := len(a.lingering); n > 0 && a.lingering[n-1].position > held.tip.Position; n-- {
		a.lingering = a.lingering[:n-1]
	}
	// Lease time goes back with a cluster that is restored.
	if n := len(a.lingering); n > 0 && a.lingering[n-1].untilMs > a.answer.LeaseTimeMs+uint64(a.Linger.Milliseconds()) {
		a.lingering = nil
	}
	if n := len(a.lingering); held.tip.Position > a.confirmed && (n == 0 || a.lingering[n-1].position < held.tip.Position) {
		if err := a.awaitStandbys(ctx, held); err != nil {
			return err
		}
		// The renewal tells the lease time.
		if err := a.advance(ctx, cursor{}); err != nil {
			return err
		}
		a.lingering = append(a.lingering, lingering{held.tip.Position, a.answer.LeaseTimeMs + uint64(a.Linger.Milliseconds())})
	}
	for len(a.lingering) > 0 && a.lingering[0].untilMs <= a.answer.LeaseTimeMs {
		if position := a.lingering[0].position; position <= a.confirmed {
			a.lingering = a.lingering[1:]
		} else if err := a.advanceTo(ctx, held, min(position, a.confirmed+registry.MaxArchiveAdvance)); err != nil {
			return err
		}
	}
	return nil
}

// awaitStandbys writes a tip again that this archiver has only read. Its commit may have been canceled while
// it waited for a synchronous standby, which leaves it visible on the primary alone.
func (a *archiver) awaitStandbys(ctx context.Context, held *contents) error {
	if held.tip == a.written {
		return nil
	}
	if err := a.Database.bind(ctx, held, held.clusterID); err != nil {
		return err
	}
	a.written = held.tip
	return nil
}

func (a *archiver) advanceTo(ctx context.Context, held *contents, position uint64) error {
	stored := held.at(position)
	if stored == (cursor{}) {
		return fatal("archive_ranges lacks position %d, so it has been edited: restore the database", position)
	}
	return a.advance(ctx, stored)
}

// expire applies Keep, and reports whether there is more to delete.
func (a *archiver) expire(ctx context.Context) (more bool) {
	if a.Keep == 0 || time.Now().Before(a.nextExpiry) {
		return false
	}
	// One clock that is ahead must not empty the database.
	before := timestamp(min(uint64(time.Now().UnixMilli()), a.answer.ClockMs)).Add(-a.Keep)
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	err := a.Database.transact(ctx, forWrite, func(tx *sql.Tx) (err error) {
		more, err = a.Database.expire(ctx, tx, before)
		return err
	})
	err = a.unblock(ctx, err)
	a.expiryProblem = ""
	if err != nil {
		a.expiryProblem = "delete expired rows: " + err.Error()
		a.Logger.Warn("deleting expired rows failed; will retry", "error", err)
	}
	if more = more && err == nil; !more {
		a.nextExpiry = time.Now().Add(expireInterval)
	}
	return more
}
