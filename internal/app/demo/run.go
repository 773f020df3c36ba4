//go:build unix

package demo

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/registry"
)

// Timeout is the deadline to give [Run] and [RunWorker]. A run usually takes 15 s.
const Timeout = 3 * time.Minute

// retryTimeout is how long the demo's client retries a call, for example during an election.
const retryTimeout = time.Minute

// Report is the result of a run. It is the JSON output of "holdfast demo".
type Report struct {
	KilledLeader string  `json:"killed_leader"`
	NextLeader   string  `json:"next_leader"`
	KilledWorker string  `json:"killed_worker"`
	Checks       []Check `json:"checks"`
	Seconds      float64 `json:"seconds"`
}

// Check is the result of checking one guarantee.
type Check struct {
	// Promise states the guarantee.
	Promise string `json:"promise"`
	Held    bool   `json:"held"`
	// Broken describes the violation, if there was one.
	Broken string `json:"broken,omitempty"`
}

// clusterClient is the part of the client that the scenario and its checks use.
type clusterClient interface {
	registry.Registry
	registry.Fences
	VerifyState(ctx context.Context) (registry.StateReport, error)
	Close() error
}

// demo is the state of one run.
type demo struct {
	started  time.Time
	progress func(elapsed time.Duration, line string)
	cluster  *localcluster.Cluster
	killed   *localcluster.Node
	client   clusterClient
	workers  *workerPool
	report   Report
}

// Run runs the scenario in a temporary directory, and calls progress with a line of text for each
// step. It stops every process that it started and removes the directory before it returns.
//
// An error means that the scenario could not be completed. Violated guarantees are in the report.
func Run(ctx context.Context, progress func(elapsed time.Duration, line string)) (_ Report, err error) {
	d := &demo{started: time.Now(), progress: progress}
	dir, err := os.MkdirTemp("", "holdfast-demo-")
	if err != nil {
		return Report{}, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if err = d.start(ctx, dir); err == nil {
		err = d.runScenario(ctx)
	}
	if err != nil && errors.Is(ctx.Err(), context.Canceled) {
		// The original error is only a consequence of the cancellation.
		err = errors.New("the demo was interrupted; its processes and files were removed")
	}
	if err = errors.Join(err, d.close()); err != nil {
		return Report{}, err
	}
	d.report.Seconds = time.Since(d.started).Seconds()
	return d.report, nil
}

func (d *demo) logf(format string, args ...any) {
	d.progress(time.Since(d.started), fmt.Sprintf(format, args...))
}

// check records whether a guarantee held.
func (d *demo) check(violation error, guarantee string, args ...any) {
	c := Check{Promise: fmt.Sprintf(guarantee, args...), Held: violation == nil}
	if violation != nil {
		c.Broken = violation.Error()
	}
	d.report.Checks = append(d.report.Checks, c)
}

// start starts the cluster and waits until it is ready.
func (d *demo) start(ctx context.Context, dir string) error {
	binary, err := os.Executable()
	if err != nil {
		return err
	}
	if d.cluster, err = localcluster.NewCluster(localcluster.Options{Binary: binary, Dir: dir, Nodes: Nodes}); err != nil {
		return err
	}
	addrs := strings.Join(d.cluster.Addrs(), ",")
	d.logf("starting %d nodes as separate processes: %s", Nodes, addrs)
	d.workers = newWorkerPool(binary, addrs)
	if d.client, err = client.Dial(d.cluster.Addrs(), client.WithAttemptTimeout(2*time.Second), client.WithRetryTimeout(retryTimeout)); err != nil {
		return err
	}
	if err := d.cluster.Start(); err != nil {
		return err
	}
	return d.cluster.AwaitReady(ctx)
}

func (d *demo) close() error {
	var err error
	if d.workers != nil {
		d.workers.close()
	}
	if d.client != nil {
		err = d.client.Close()
	}
	if d.cluster != nil {
		err = errors.Join(err, d.cluster.Close())
	}
	return err
}
