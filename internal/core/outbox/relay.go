package outbox

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	leaseTTL = 5 * time.Second
	// renewInterval is also how often a standby tries to acquire the lease.
	renewInterval = time.Second
	// skippingInterval replaces it for the holder on a cluster that skips time, where every skip waits for reports.
	skippingInterval = 10 * time.Millisecond
	firstBackoff     = 100 * time.Millisecond
	maxBackoff       = 2 * time.Second
	// logInterval spaces the log lines about an error that persists.
	logInterval = time.Minute
)

// relay holds the lease of an outbox, or stands by for it.
type relay struct {
	Config
	database database
	holder   string
	// connected is set once the database has been usable. Until then, some errors are an operator's mistake.
	connected bool
	// role is what was last logged about the lease.
	role string
	// last is the last delivery without its rows, and recorded is whether the database has its receipts.
	last     registry.OutboxDelivery
	recorded bool
	// measured is when the last report was made, and reportInterval how long after that the next is due.
	measured       time.Time
	reportInterval time.Duration
	// sweepProblem is why the last cleanup of SQL steps failed.
	sweepProblem atomic.Pointer[string]
}

// fatalError is an error that only an operator can resolve.
type fatalError struct{ error }

func (e fatalError) Unwrap() error { return e.error }

func fatal(format string, args ...any) error { return fatalError{fmt.Errorf(format, args...)} }

// Run creates the tables if necessary, and delivers their rows whenever it has the lease. It retries errors
// other than those that need an operator, and returns nil when ctx is done.
func Run(ctx context.Context, config Config) error {
	config.Name, config.StepGrace = cmp.Or(config.Name, DefaultName), cmp.Or(config.StepGrace, DefaultStepGrace)
	if err := rules.ValidateOutboxName("name", config.Name); err != nil {
		return err
	}
	host, _ := os.Hostname()
	r := &relay{Config: config, holder: fmt.Sprintf("%s:%d:%s", host, os.Getpid(), strings.ToLower(rand.Text()[:6]))}
	r.database = database{db: config.DB, searchPath: config.SearchPath}
	backoff := firstBackoff
	var logged time.Time
	for {
		began := time.Now()
		err := r.lead(ctx)
		if ctx.Err() != nil {
			r.release(ctx, nil)
			return nil
		}
		if time.Since(began) > logInterval {
			backoff = firstBackoff
		}
		wait := backoff
		switch {
		case errors.Is(err, registry.ErrBusy):
			r.setRole("standing by", "reason", registry.AsError(err).Message)
			wait = renewInterval
		case errors.As(err, new(fatalError)) || retry.Permanent(err):
			r.release(ctx, err)
			return err
		default:
			if time.Since(logged) > logInterval {
				logged, r.role = time.Now(), ""
				r.Logger.Warn("relaying failed; will retry", "outbox", r.Name, "error", err)
			}
			r.release(ctx, err) // another relay may be able to reach the database
			backoff = min(2*backoff, maxBackoff)
			if retry.Unavailable(err) {
				wait = firstBackoff // the client has backed off already
			}
		}
		retry.Sleep(ctx, wait)
	}
}

// lead acquires the lease, and delivers rows until an error. It keeps nothing from an earlier lease, so no
// error needs handling of its own: the receipts say what has happened.
func (r *relay) lead(ctx context.Context) error {
	if err := r.acquire(ctx); err != nil {
		return err
	}
	r.setRole("relaying", "holder", r.holder)
	var background sync.WaitGroup
	defer background.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	background.Go(func() { r.sweepSteps(ctx) })
	d := &deliverer{relay: r, backlog: newBacklog(), background: &background}
	return d.run(ctx)
}

func (r *relay) acquire(ctx context.Context) error {
	bound, err := r.connect(ctx)
	if err != nil {
		return err
	}
	claim := registry.OutboxClaim{
		Name: r.Name, DatabaseID: bound.database, Description: journal.Truncate(r.Description), Holder: r.holder, TTLMs: uint64(leaseTTL.Milliseconds()), Adopt: r.Adopt,
	}
	if !r.Adopt {
		claim.ClusterID = bound.cluster
		if bound.outbox != "" && bound.outbox != r.Name {
			return fatal("the database belongs to the outbox `%s`, not `%s`: use that name. To rename it, stop its relays, and start one with --adopt", bound.outbox, r.Name)
		}
	}
	lease, err := r.Cluster.AcquireOutbox(ctx, claim)
	if r.Adopt && errors.Is(err, registry.ErrAlreadyExists) {
		return fatalError{err} // its message says why adopting is unsafe
	}
	if err != nil {
		return withRemedy(err)
	}
	r.last = registry.OutboxDelivery{Name: r.Name, FencingToken: lease.FencingToken}
	r.recorded, r.measured = false, time.Time{}
	r.reportInterval = renewInterval
	if lease.TimeSkipping {
		r.reportInterval = skippingInterval
	}
	if err := r.database.bind(ctx, bound, lease.ClusterID, r.Name, lease.FencingToken); err != nil {
		return err
	}
	if bound.cluster != "" && bound.cluster != lease.ClusterID {
		r.indexSteps(ctx)
	}
	r.Adopt = false
	var c changes
	for _, receipt := range lease.Receipts {
		if !receipt.Delayed {
			c.addFinal(receipt)
		}
	}
	return r.record(ctx, c)
}

// indexSteps does not stop the relay, whose role may not own the table.
func (r *relay) indexSteps(ctx context.Context) {
	err := r.database.write(ctx, func(t transaction) error {
		_, err := t.exec(indexStepsByJob)
		return err
	})
	if err != nil {
		r.Logger.Warn("SQL steps in a restored cluster are slow without an index; create it", "statement", indexStepsByJob, "error", err)
	}
}

func withRemedy(err error) error {
	switch refusal := registry.AsError(err); {
	case refusal.Code == registry.CodeAlreadyExists:
		return fatal("%w. To keep both, give this one another --name. Replacing that one takes --adopt", err)
	case refusal.Code == registry.CodeInvalidArgument && refusal.Fields.Field == "outbox":
		return fatal("%w: if this cluster has replaced that one, as after a restore, start one relay with --adopt", err)
	}
	return err
}

func (r *relay) connect(ctx context.Context) (bound binding, err error) {
	if r.database.Dialect == "" {
		timed, cancel := context.WithTimeout(ctx, queryTimeout)
		defer cancel()
		r.database.Dialect, err = DialectOf(timed, r.DB)
	}
	if err == nil {
		bound, err = r.database.prepare(ctx)
	}
	if !r.connected && isMisconfiguration(err) {
		return bound, fatalError{err}
	}
	r.connected = r.connected || err == nil
	return bound, err
}

// isMisconfiguration recognizes rejected credentials, an unknown database or schema, a missing privilege, a
// table that is in the way, and a file that is no SQLite database.
func isMisconfiguration(err error) bool {
	if state := SQLState(err); state != "" {
		return slices.ContainsFunc([]string{"28", "3D", "3F", "42"}, func(class string) bool { return strings.HasPrefix(state, class) })
	}
	const notADatabase = 26
	var sqlite interface{ Code() int }
	return errors.As(err, &sqlite) && sqlite.Code() == notADatabase
}

// record stores the outcomes of the last delivery, which allows the next to drop its receipts.
func (r *relay) record(ctx context.Context, c changes) error {
	if err := r.database.record(ctx, r.last.FencingToken, c); err != nil {
		return err
	}
	r.recorded = true
	if len(c.rejected) > 0 {
		first := c.rejected[0]
		r.Logger.Warn("rows were rejected, and moved to holdfast_outbox_rejected", "outbox", r.Name, "count", len(c.rejected), "first_seq", first.seq, "first_error", first.reason)
	}
	return nil
}

// deliver renews the lease, confirms the last receipts, and returns those of rows.
func (r *relay) deliver(ctx context.Context, rows []registry.OutboxRow) ([]registry.OutboxReceipt, error) {
	r.last.Sequence++
	r.recorded = len(rows) == 0
	delivery := r.last
	delivery.TTLMs, delivery.Rows = uint64(leaseTTL.Milliseconds()), rows
	receipts, err := r.Cluster.DeliverOutbox(ctx, delivery)
	if err == nil && len(receipts) != len(rows) {
		err = fmt.Errorf("the cluster returned %d receipts for %d rows", len(receipts), len(rows))
	}
	return receipts, err
}

// report renews the lease with a new measurement, if that is due.
func (r *relay) report(ctx context.Context, delayed uint64, problem string) error {
	if time.Since(r.measured) < r.reportInterval {
		return nil
	}
	backlog, err := r.database.measure(ctx, r.last.FencingToken)
	if err != nil {
		return err
	}
	backlog.Delayed, backlog.Problem = delayed, problem
	if sweep := r.sweepProblem.Load(); sweep != nil {
		backlog.Problem = cmp.Or(problem, *sweep)
	}
	if delayed >= maxDelayed {
		backlog.Problem = fmt.Sprintf("%d rows wait for a quota, so no new row is read: raise the quota, or delete rows", delayed)
	}
	r.last.Backlog, r.measured = backlog, time.Now()
	_, err = r.deliver(ctx, nil)
	return err
}

// release gives up the lease, and tells operators why. The lease expires if that fails.
func (r *relay) release(ctx context.Context, cause error) {
	if r.last.FencingToken == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), renewInterval)
	defer cancel()
	if r.recorded {
		r.last.Sequence++
	}
	if cause != nil {
		r.last.Backlog.Problem = journal.Truncate(cause.Error())
	}
	_, _ = r.Cluster.DeliverOutbox(ctx, r.last)
}

func (r *relay) setRole(role string, args ...any) {
	if r.role != role {
		r.role = role
		r.Logger.Info(role, append([]any{"outbox", r.Name, "database", r.Description}, args...)...)
	}
}
