package main

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
)

// The shape of a long agent run.
const (
	agentSteps     = 100
	agentStepBytes = 20_000
)

// afterSteps says what becomes of a job once its steps are written.
type afterSteps bool

const (
	keepJobs  afterSteps = false
	pruneJobs afterSteps = true
)

// stepWriter writes jobs whose steps are events of random text, which does not compress.
type stepWriter struct {
	client *client.Client
	jobs   atomic.Int64
	// written counts the bytes of steps.
	written atomic.Int64
}

func randomStep(id string) registry.Operation {
	random := make([]byte, agentStepBytes*3/4)
	rand.Read(random)
	payload := append(base64.StdEncoding.AppendEncode([]byte{'"'}, random), '"')
	return operation.AppendEvent{ProcessID: id, Request: registry.ProcessEventAppendRequest{EventType: "step", Payload: payload}}
}

// job writes one job, perCall steps at a time, and calls pace before each call.
func (w *stepWriter) job(ctx context.Context, perCall int, after afterSteps, pace func()) error {
	id := fmt.Sprint("agent-", w.jobs.Add(1))
	r := registration(id)
	r.EventTypes = []registry.ProcessEventType{{Name: "step", PayloadSchema: registry.JSON("{}")}}
	if _, err := w.client.RegisterProcess(ctx, r); err != nil {
		return err
	}
	for range agentSteps / perCall {
		pace()
		steps := make([]registry.Operation, perCall)
		for i := range steps {
			steps[i] = randomStep(id)
		}
		if _, err := w.client.Batch(ctx, steps); err != nil {
			return err
		}
		w.written.Add(int64(perCall * agentStepBytes))
	}
	if after == keepJobs {
		return nil
	}
	result := registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}
	if _, err := w.client.CompleteProcess(ctx, id, result, nil); err != nil {
		return err
	}
	_, err := w.client.PruneTerminalProcesses(ctx, uint64(time.Now().UnixMilli()))
	return err
}

// burst writes a number of bytes as fast as the cluster takes them.
func (w *stepWriter) burst(ctx context.Context, bytes float64, after afterSteps) error {
	writers, ctx := errgroup.WithContext(ctx)
	writers.SetLimit(4)
	for range int(bytes / (agentSteps * agentStepBytes)) {
		writers.Go(func() error { return w.job(ctx, 20, after, func() {}) })
	}
	return writers.Wait()
}

// trickle writes single steps at a rate in bytes a second, until ctx is done. Steps that were
// delayed are made up for, so the rate holds on average.
func (w *stepWriter) trickle(ctx context.Context, rate float64) error {
	begin, apart := time.Now(), time.Duration(agentStepBytes/rate*float64(time.Second))
	var steps atomic.Int64
	pace := func() { retry.Sleep(ctx, time.Until(begin.Add(time.Duration(steps.Add(1))*apart))) }
	writers, writing := errgroup.WithContext(ctx)
	for range 32 {
		writers.Go(func() error {
			for {
				if err := w.job(writing, 1, pruneJobs, pace); err != nil {
					return unlessDone(ctx, err)
				}
			}
		})
	}
	return writers.Wait()
}

// unlessDone drops the error of a call that was cut off by the end of the load.
func unlessDone(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// timedCall is the latency of a call, counted from when it was due.
type timedCall struct {
	due  time.Time
	took time.Duration
}

// probeSubmits submits 50 jobs a second, however long each takes, until ctx is done.
func probeSubmits(ctx context.Context, c *client.Client) (calls []timedCall, err error) {
	var mu sync.Mutex
	var submits errgroup.Group
	for due := time.Now(); retry.Sleep(ctx, time.Until(due)); due = due.Add(time.Second / 50) {
		submits.Go(func() error {
			// The slowest calls are the likeliest to be in flight at the end, so they must finish.
			_, err := c.RegisterProcess(context.WithoutCancel(ctx), registration(fmt.Sprint("probe-", due.UnixNano())))
			mu.Lock()
			defer mu.Unlock()
			calls = append(calls, timedCall{due, time.Since(due)})
			return err
		})
	}
	err = submits.Wait()
	return calls, err
}

// seenSnapshot is a snapshot that a node wrote.
type seenSnapshot struct {
	begin, end time.Time
	// bytes is its size, and stepBytes what the load had written when it began.
	bytes, stepBytes float64
}

// watchSnapshots returns the next snapshot of each node, after the last one has settled. It watches
// the data directories, which look the same in every version.
func watchSnapshots(ctx context.Context, nodes []*localcluster.Node, steps *stepWriter) []seenSnapshot {
	seen := make([]seenSnapshot, len(nodes))
	var watching sync.WaitGroup
	for i, node := range nodes {
		writing := func() bool {
			return slices.ContainsFunc(snapshotDirs(node), func(dir string) bool { return strings.HasSuffix(dir, ".tmp") })
		}
		watching.Go(func() {
			for !writing() && retry.Sleep(ctx, 10*time.Millisecond) {
			}
			seen[i].begin, seen[i].stepBytes = time.Now(), float64(steps.written.Load())
			for writing() && retry.Sleep(ctx, 10*time.Millisecond) {
			}
			seen[i].end, seen[i].bytes = time.Now(), newestSnapshotBytes(node)
		})
	}
	watching.Wait()
	retry.Sleep(ctx, settling)
	return seen
}

func snapshotDirs(node *localcluster.Node) []string {
	dirs, _ := filepath.Glob(filepath.Join(node.DataDir, "snapshots", "*")) // the pattern is valid
	return dirs
}

// newestSnapshotBytes returns the size of the snapshot that a node wrote last.
func newestSnapshotBytes(node *localcluster.Node) (bytes float64) {
	var newest time.Time
	for _, dir := range snapshotDirs(node) {
		if info, err := os.Stat(filepath.Join(dir, "state.bin")); err == nil && info.ModTime().After(newest) {
			newest, bytes = info.ModTime(), float64(info.Size())
		}
	}
	return bytes
}
