package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/embedded"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	jobKind       = "job"
	holdfastLabel = "Holdfast"
	embeddedLabel = "Holdfast, embedded"
)

type holdfastJobs struct {
	// Either nodes or embedded is set.
	nodes    *holdfast
	embedded *embedded.Node
	// client uses the default options, which include client sessions.
	client *client.Client
	label  string
}

func startHoldfastJobs(ctx context.Context, work string, d disks) (jobSystem, error) {
	s, err := startHoldfast(ctx, work, d, 3)
	if s == nil {
		return nil, err
	}
	h := &holdfastJobs{nodes: s.(*holdfast), label: holdfastLabel}
	if err == nil {
		h.client, err = h.nodes.dialFollower(ctx)
	}
	return h, err
}

func startEmbeddedJobs(ctx context.Context, _ string, d disks) (jobSystem, error) {
	dir, err := d.dataDir(0, "holdfast-embedded")
	if err != nil {
		return nil, err
	}
	node, err := embedded.Start(ctx, embedded.Config{DataDir: dir, Logger: warnings})
	if err != nil {
		return nil, err
	}
	return &holdfastJobs{embedded: node, client: node.Client(), label: embeddedLabel}, node.Ready(ctx)
}

func startFilledHoldfast(size int) startFunc[jobSystem] {
	return func(ctx context.Context, work string, d disks) (jobSystem, error) {
		s, err := startHoldfastJobs(ctx, work, d)
		if err == nil {
			err = s.(*holdfastJobs).fill(ctx, size)
		}
		return s, err
	}
}

func (h *holdfastJobs) Label() string { return h.label }

func (h *holdfastJobs) Settings() string {
	commit, err := exec.Command("git", "describe", "--always", "--dirty").Output()
	if err != nil {
		commit = []byte("(unknown version)")
	}
	nodes := "one node in the callers' process"
	if h.nodes != nil {
		nodes = fmt.Sprint(h.nodes.cluster.Len(), " nodes")
	}
	return fmt.Sprintf("%s, %s, default options", strings.TrimSpace(string(commit)), nodes)
}

func (h *holdfastJobs) Submit(ctx context.Context, number int) (func() error, error) {
	job, err := work.Submit(ctx, h.client, jobKind, number)
	return func() error { _, err := work.Await[int](ctx, h.client, job.ID); return err }, err
}

func (h *holdfastJobs) SubmitAll(ctx context.Context, first, count int) error {
	submissions := make([]work.Submission, count)
	for i := range submissions {
		submissions[i] = work.Submission{Kind: jobKind, Input: first + i}
	}
	_, err := work.SubmitAll(ctx, h.client, submissions)
	return err
}

func (h *holdfastJobs) Work(ctx context.Context, handlers int, ran func(int)) (func() error, error) {
	w := work.NewWorker(h.client, work.WithConcurrency(handlers))
	work.Handle(w, jobKind, func(_ context.Context, _ *work.Run, number int) (int, error) { ran(number); return number, nil })
	return startWorker(ctx, w), nil
}

func startWorker(ctx context.Context, w *work.Worker) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- w.Run(ctx) }()
	return func() error { cancel(); return <-ended }
}

func (h *holdfastJobs) Open(ctx context.Context) (int, error) {
	counts, err := h.client.WorkCounts(ctx)
	for _, c := range counts {
		if c.Kind == jobKind {
			return int(c.Ready + c.Running + c.Waiting), err
		}
	}
	return 0, err
}

func (h *holdfastJobs) Clear(ctx context.Context) (int, error) {
	report, err := h.client.PruneProcesses(ctx, 1<<62, registry.ProcessListFilter{IDPrefix: jobKind, Status: registry.StatusCompleted})
	return int(report.PrunedProcesses), err
}

// throughEachNode calls measure with a client that was given the address of one node only.
func (h *holdfastJobs) throughEachNode(measure func(id string, one jobSystem) error) error {
	for _, node := range h.nodes.cluster.Nodes() {
		c, err := client.Dial([]string{node.Addr})
		if err == nil {
			err = errors.Join(measure(node.ID, &holdfastJobs{client: c}), c.Close())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// fill adds jobs of another kind: size that have finished, size that wait, and a tenth as many under
// leases that outlast the run.
func (h *holdfastJobs) fill(ctx context.Context, size int) error {
	h.label = fmt.Sprintf("Holdfast at size %d", size)
	for _, step := range []struct {
		name  string
		count int
		make  func(n int) registry.Operation
	}{
		{"registering", 2*size + size/10, func(n int) registry.Operation { return operation.RegisterProcess{Registration: registration(rowID(n))} }},
		{"ending", size, func(n int) registry.Operation {
			return operation.CompleteProcess{ProcessID: rowID(n), Output: registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(`1`)}}
		}},
		{"leasing", size / 10, func(n int) registry.Operation {
			return operation.ClaimProcessLease{ProcessID: rowID(size + n), Owner: registry.LeaseOwnerIdentity{OwnerID: "bench", IncarnationID: "1"}, TTLMs: registry.MaxLeaseTTLMs}
		}},
	} {
		progress("%s %d processes", step.name, step.count)
		if err := h.nodes.each(ctx, step.count, step.make, func(int, registry.OperationAnswer) {}); err != nil {
			return err
		}
	}
	return nil
}

func (h *holdfastJobs) Close() error {
	if h.embedded != nil {
		return h.embedded.Close()
	}
	if h.client != nil {
		_ = h.client.Close() // the nodes are stopped next
	}
	return h.nodes.Close()
}
