package workload

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	// residentKind is the kind of the jobs that only the worker of [Residents] handles.
	residentKind = "resident"
	// residentTTL is the TTL of the holder's lock. The holder renews it during every replacement.
	residentTTL = 6 * time.Second
)

// Residents are a lock holder, a job worker and a watcher that run for the whole load, unlike the
// short-lived [Workers]. Each has its own client, with default settings and the initial addresses.
// They are idle between checks, so that only their own traffic tells them about the cluster. Their
// calls are not in the history.
type Residents struct {
	holder, worker, watcher *client.Client
	// lease is the holder's current lock.
	lease *client.Lease
	// locks counts the holder's locks, each of which has a new name.
	locks int
	// revision is that of the latest change that the watcher has received.
	revision atomic.Uint64

	ctx     context.Context
	stop    context.CancelFunc
	running sync.WaitGroup
}

// StartResidents returns once the holder has its lock.
func StartResidents(ctx context.Context, addrs []string, credentials client.Option) (_ *Residents, err error) {
	rs := new(Residents)
	rs.ctx, rs.stop = context.WithCancel(context.WithoutCancel(ctx))
	defer func() {
		if err != nil {
			err = errors.Join(err, rs.Close())
		}
	}()
	for _, c := range []**client.Client{&rs.holder, &rs.worker, &rs.watcher} {
		if *c, err = client.Dial(addrs, credentials, client.WithLogger(nil)); err != nil {
			return nil, err
		}
	}
	worker := work.NewWorker(rs.worker, work.WithWorkerID(residentKind), work.WithLogger(slog.New(slog.DiscardHandler)))
	work.Handle(worker, residentKind, func(context.Context, *work.Run, any) (any, error) { return nil, nil })
	rs.running.Go(func() { _ = worker.Run(rs.ctx) }) // CheckWorker notices a worker that has stopped
	rs.running.Go(rs.watch)
	if err := rs.lock(ctx); err != nil {
		return nil, err
	}
	return rs, nil
}

// watch follows all changes, and starts over if restarted nodes no longer have its cursor.
func (rs *Residents) watch() {
	for {
		if err := rs.followChanges(); !errors.Is(err, registry.ErrCompacted) {
			return
		}
	}
}

func (rs *Residents) followChanges() error {
	feed := rs.watcher.WatchChanges(registry.ChangeCursor{})
	defer feed.Close()
	for {
		change, err := feed.Next(rs.ctx)
		if err != nil {
			return err
		}
		rs.revision.Store(change.Revision)
	}
}

// lock takes a new lock. ctx bounds only the wait, and not the lease.
func (rs *Residents) lock(ctx context.Context) error {
	holding, cancel := context.WithCancel(rs.ctx)
	defer context.AfterFunc(ctx, cancel)()
	rs.locks++
	lease, err := client.Lock(holding, rs.holder, fmt.Sprint("resident-lock-", rs.locks), residentTTL)
	if err != nil {
		return err
	}
	rs.lease = lease
	return nil
}

// CheckHolder makes the holder take a new lock and release its previous one. err is set if the
// holder cannot reach the cluster, and lost if the previous lease did not last.
func (rs *Residents) CheckHolder(ctx context.Context) (lost, err error) {
	previous := rs.lease
	if err := rs.lock(ctx); err != nil {
		return previous.Err(), fmt.Errorf("the holder got no new lock: %w", err)
	}
	lost = previous.Err()
	_ = previous.Release(ctx) // nobody waits for that lock
	return lost, nil
}

// CheckWorker submits a job through another client, and waits until the worker has run the job.
func (rs *Residents) CheckWorker(ctx context.Context, other *client.Client) error {
	job, err := work.Submit(ctx, other, residentKind, nil)
	if err == nil {
		_, err = work.Await[any](ctx, other, job.ID)
	}
	if err != nil {
		return fmt.Errorf("the worker completed no job: %w", err)
	}
	return nil
}

// CheckWatcher waits until the watcher receives a change that is newer than this call. The workload
// may have ended, so another client makes the changes.
func (rs *Residents) CheckWatcher(ctx context.Context, other *client.Client) error {
	var first registry.AnswerInfo
	_, err := work.Submit(registry.WithAnswerInfo(ctx, &first), other, residentKind, nil)
	for err == nil && rs.revision.Load() < first.Revision {
		retry.Sleep(ctx, 200*time.Millisecond)
		// A watcher that has started over has missed the earlier changes.
		_, err = work.Submit(ctx, other, residentKind, nil)
	}
	if err != nil {
		return fmt.Errorf("the watcher received no change after revision %d: %w", rs.revision.Load(), err)
	}
	return nil
}

// Close stops the residents and closes their clients.
func (rs *Residents) Close() (err error) {
	rs.stop()
	for _, c := range []*client.Client{rs.holder, rs.worker, rs.watcher} {
		if c != nil {
			err = errors.Join(err, c.Close())
		}
	}
	rs.running.Wait()
	return err
}
