package sdkload

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"syscall"
	"time"

	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

const listenerCount = 2

// The goals of the conversations, besides the faults of anyListener.
const (
	anyListener = "a worker"

	jobContinued = "a job continues as new"
	jobSucceeded = "a job has a successor"
	repeatedLate = "a signal is repeated after its generation"
)

// Conversations is the conversations workload of one run. Its clients run in the harness.
type Conversations struct {
	*supervisor
	// cluster has no client session, so that only the ID makes a retry safe. nodes serve the job API.
	cluster *client.Client
	nodes   []*grpc.ClientConn
	// listeners own the worker processes, and clients are all other goroutines.
	listeners, clients *group

	// heard has the greatest number that a handler has reported of each sender, and reads is their sum.
	heard map[sender]int
	reads int
	// continues has the number of each known job's earlier generations, and continued is their sum.
	continues map[string]int
	continued int
	// open counts the keys whose last message has yet to be acknowledged.
	open int
	// goals has what must still happen before the load ends.
	goals map[string]bool
	seen  history.Conversations
}

// NewConversations prepares the clients. The caller must close the result.
func NewConversations(options Options) (*Conversations, error) {
	cluster, err := client.Dial(options.Addrs, client.WithAttemptTimeout(sendTimeout), client.WithoutSessions())
	if err != nil {
		return nil, err
	}
	c := &Conversations{
		cluster: cluster, listeners: newGroup(), clients: newGroup(), open: len(topics),
		heard: make(map[sender]int), continues: make(map[string]int), seen: history.Conversations{Overlaps: make(map[string]string)},
		goals: map[string]bool{jobContinued: true, jobSucceeded: true, repeatedLate: true, anyListener + killed: true, anyListener + paused: true},
	}
	c.supervisor = newSupervisor(options, nil, c.record)
	if err := c.dialNodes(); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// Start starts the workers and the clients. Until load is done, senders send messages and the workers
// suffer faults. They then keep running for [Conversations.Finish].
func (c *Conversations) Start(load context.Context) {
	env := []string{c.addrsEnv(), fmt.Sprint("LEASE_TTL_MS=", leaseTTL.Milliseconds())}
	for i := range listenerCount {
		listener := program{name: fmt.Sprint("listener", i+1), command: c.Listener, env: env, reports: true}
		c.listeners.run(func(ctx context.Context) error {
			return c.supervise(ctx, load, listener, func(p *process) syscall.Signal { return c.harm(load, p) })
		})
	}
	for _, t := range topics {
		c.clients.run(func(ctx context.Context) error { return c.converse(ctx, load, t) })
	}
	c.clients.run(func(ctx context.Context) error {
		for retry.Sleep(ctx, pollInterval) {
			c.listUnfinished(ctx)
		}
		return nil
	})
}

// harm pauses a worker for longer than its leases, and later kills it.
func (c *Conversations) harm(load context.Context, p *process) syscall.Signal {
	for _, event := range []string{paused, killed} {
		c.awaitReads(load, 100)
		if load.Err() != nil {
			return syscall.SIGTERM
		}
		c.Recorder.Note("%s%s", p.life.Worker, event)
		if event == paused {
			p.pause(context.WithoutCancel(load), leaseTTL+c.between(200*time.Millisecond, time.Second))
		} else {
			_ = p.end(syscall.SIGKILL) // supervise gets the same error
		}
		c.update(func() {
			c.seen.Faults++
			delete(c.goals, anyListener+event)
		})
	}
	return syscall.SIGKILL
}

// Calm waits before the next fault of the cluster, or until load is done.
func (c *Conversations) Calm(load context.Context, _ int) { c.awaitReads(load, 40) }

// awaitReads spaces faults by messages instead of time, so that they do not starve a slow machine.
func (c *Conversations) awaitReads(load context.Context, mean int) {
	reads := mean/2 + c.draw(mean)
	c.mu.Lock()
	until := c.reads + reads
	c.mu.Unlock()
	c.await(load, func() bool { return c.reads >= until })
}

// record records the report of a worker, and follows a job from its first report.
func (c *Conversations) record(report history.Report) {
	c.Recorder.Report(report)
	c.update(func() {
		if report.Type == history.ReportReceived {
			from := sender{report.Name, report.Message.Sender}
			c.reads += max(0, report.Message.Number-c.heard[from]) // a replay reports it again
			c.heard[from] = max(c.heard[from], report.Message.Number)
			return
		}
		before, known := c.continues[report.Job]
		if !known {
			c.clients.run(func(ctx context.Context) error { return c.follow(ctx, report.Job) })
		}
		c.continues[report.Job] = max(before, report.Continues)
		c.continued += c.continues[report.Job] - before
		if c.continued > 0 {
			delete(c.goals, jobContinued)
		}
	})
}

// follow awaits a job and reads its stream, each in one call for all of its generations.
func (c *Conversations) follow(ctx context.Context, id string) error {
	job := history.ConversationJob{ID: id}
	awaited := make(chan error)
	go func() {
		var err error
		job.Result, err = work.Await[history.Conversation](ctx, c.cluster, id)
		awaited <- err
	}()
	var transcript work.Transcript
	var followErr error
	for chunk, err := range work.Follow(ctx, c.cluster, id, history.MessageSignal, "") {
		transcript.Add(chunk)
		followErr = err
	}
	awaitErr := <-awaited
	statusErr := persist(ctx, func(ctx context.Context) error {
		status, err := work.Status(ctx, c.cluster, id)
		job.Successor = status.Runs.Successor
		return err
	})
	job.Text = transcript.String()
	if err := errors.Join(awaitErr, followErr, statusErr); err != nil {
		job.Error = err.Error()
	}
	c.update(func() {
		c.seen.Jobs = append(c.seen.Jobs, job)
		if job.Successor != "" {
			delete(c.goals, jobSucceeded)
		}
	})
	return nil
}

// listUnfinished notes the keys that have two unfinished jobs, and reports whether there is no such
// job at all. It reads only one page, which is a consistent view.
func (c *Conversations) listUnfinished(ctx context.Context) (idle bool) {
	page, err := c.Admin.ListProcesses(ctx, registry.ProcessListFilter{Status: registry.StatusRunning}, registry.PageRequest{Size: 100})
	c.mu.Lock()
	defer c.mu.Unlock()
	holders := make(map[string]string)
	for _, job := range page.Items {
		key := job.Policy.Labels[0].Value
		if holders[key] != "" && c.seen.Overlaps[key] == "" {
			c.seen.Overlaps[key] = holders[key] + " and " + job.ID
		}
		holders[key] = job.ID
	}
	return err == nil && len(page.Items) == 0 && page.NextToken == ""
}

// Progress says how far the load has come.
func (c *Conversations) Progress() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return fmt.Sprint(c.continued, " continues")
}

// AwaitGoals waits until jobs have continued as new often enough, and every situation has occurred.
func (c *Conversations) AwaitGoals(ctx context.Context) {
	c.approach(ctx, func() int { return len(c.goals) + max(0, c.Continues-c.continued) })
}

// Finish waits for the last message of each key and for all jobs, and records what the clients have seen.
func (c *Conversations) Finish(ctx context.Context) error {
	finishing, cancel := context.WithTimeout(ctx, finishTimeout)
	defer cancel()
	c.await(finishing, func() bool { return c.open == 0 })
	for !c.listUnfinished(finishing) && finishing.Err() == nil {
		retry.Sleep(finishing, pollInterval)
	}
	// All jobs are known once the last reports have been read.
	if err := c.listeners.stop(); err != nil {
		return err
	}
	c.await(finishing, func() bool { return len(c.seen.Jobs) == len(c.continues) })
	if err := c.clients.stop(); err != nil {
		return err
	}
	c.seen.Missed = slices.Sorted(maps.Keys(c.goals))
	if c.continued < c.Continues {
		c.seen.Missed = append(c.seen.Missed, fmt.Sprint(c.Continues, " continues"))
	}
	c.Recorder.Stored(history.Stored{Conversations: &c.seen})
	return nil
}

// Close stops the workers and the clients. The context that was passed to Start must be done.
func (c *Conversations) Close() error {
	err := errors.Join(c.listeners.stop(), c.clients.stop(), c.cluster.Close())
	for _, node := range c.nodes {
		err = errors.Join(err, node.Close())
	}
	return err
}
