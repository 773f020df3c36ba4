package run

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/jepsen/nemesis"
	"github.com/holdfast-registry/holdfast/jepsen/workload"
	"github.com/holdfast-registry/holdfast/registry"
)

// followTimeout is the time that check.ClientsFollow gives clients after the cluster has recovered.
// It is far below the 30 s for which gRPC's resolver keeps an IP address.
const followTimeout = 10 * time.Second

// startResidents starts the residents if nodes move or are replaced. Only the checkers of jobs and
// locks allow writes that are not in the history.
func (r *run) startResidents(ctx context.Context) (err error) {
	changesAddrs := r.movesNodes() || r.replacesNodes()
	if !changesAddrs || !r.workload.Workers && !r.workload.Locks {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), recoverTimeout)
	defer cancel()
	r.residents, err = workload.StartResidents(ctx, r.cluster.Addrs(), r.cluster.Credentials())
	return err
}

// checkClients checks that the running clients work again after a fault. If one does not, the run
// ends with a violation.
func (r *run) checkClients(ctx context.Context, fault int, chosen []nemesis.Nemesis) error {
	ctx, cancel := context.WithTimeout(ctx, followTimeout)
	defer cancel()
	// A new client submits the jobs, so that a failure is the fault of a running one. The nemeses
	// need it too: a client never abandons a membership change on a connection that has gone silent.
	if err := r.renewAdmin(); err != nil {
		return err
	}

	var checks []func() error
	for i, c := range r.clients {
		checks = append(checks, func() error { return awaitRead(ctx, c, fmt.Sprint("c", i+1)) })
	}
	var lost error
	if r.residents != nil {
		checks = append(checks,
			func() error { return r.residents.CheckWorker(ctx, r.admin) },
			func() error { return r.residents.CheckWatcher(ctx, r.admin) },
			func() (err error) {
				lost, err = r.residents.CheckHolder(ctx)
				return err
			})
	}
	began := time.Now()
	failures := make([]error, len(checks))
	var checking sync.WaitGroup
	for i, check := range checks {
		checking.Go(func() { failures[i] = check() })
	}
	checking.Wait()

	if lost != nil && hasReplacement(chosen) {
		r.recordFinding(nemesis.Finding{Name: history.LostLease, Detail: fmt.Sprintf("in fault %d: %v", fault, lost)})
	}
	if err := errors.Join(failures...); err != nil {
		r.stuck = true
		r.recordFinding(nemesis.Finding{Name: history.StrandedClient, Detail: fmt.Sprintf("after fault %d: %v", fault, err)})
		return nil
	}
	fmt.Fprintf(r.Progress, "         the running clients followed in %v\n", time.Since(began).Round(time.Millisecond))
	return nil
}

// awaitRead repeats a linearizable read until the cluster responds. Unlike a write, a read need not
// be in the history.
func awaitRead(ctx context.Context, c *client.Client, name string) error {
	for {
		_, err := c.GetProcess(ctx, "absent")
		if errors.Is(err, registry.ErrNotFound) {
			return nil
		}
		if !retry.Sleep(ctx, 50*time.Millisecond) {
			return fmt.Errorf("client %s could not read: %w", name, err)
		}
	}
}
