package values_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/values"
	"github.com/holdfast-registry/holdfast/internal/app/valuestore"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
	"github.com/holdfast-registry/holdfast/work"
)

// A runningJob writes steps through a member's service, as a worker that accepts large values.
type runningJob struct {
	member
	ctx   context.Context
	fence *registry.Fence
}

func startJob(t *testing.T) runningJob {
	m, ctx := start(t, 1)[0], registry.WithLargeValues(t.Context())
	must(work.Submit(ctx, m.node, "k", nil, work.ID("job")))
	claims := must(m.node.ClaimNext(ctx, registry.ClaimNextRequest{Owner: registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "1"}, TTLMs: 3_600_000, Limit: 1}))
	return runningJob{m, ctx, claims[0].Lease.Fence()}
}

// step returns the append of a step whose result has a size.
func step(name string, size int) registry.ProcessEventAppendRequest {
	value := fmt.Appendf(nil, `"%s%s"`, name, strings.Repeat("x", size-len(name)-2))
	return must((&journal.Entry{Kind: journal.KindResult, Path: journal.Path(name), Value: value, TookMs: 7}).Request())
}

const movedSize = values.MinStepThreshold + 1

func (j runningJob) write(request registry.ProcessEventAppendRequest) {
	j.t.Helper()
	stored, err := j.AppendEvent(j.ctx, "job", request, j.fence)
	if err != nil || stored.Event.Large != nil || !bytes.Equal(stored.Event.Payload, request.Payload) {
		j.t.Fatalf("the append of %s returns %.200s, %v", request.Replay.Key, stored.Event.Payload, err)
	}
}

// wantStored compares how the state has each step: m is moved, and i inline.
func (j runningJob) wantStored(want string) {
	j.t.Helper()
	var got string
	for _, event := range must(jobs.ReadEvents(j.ctx, j.node, "job", 0)) {
		got += map[bool]string{true: "m", false: "i"}[event.Large != nil && len(event.Payload) < 200]
	}
	if got != want {
		j.t.Errorf("the steps are stored as %q, want %q", got, want)
	}
}

func (j runningJob) awaitNoUnusedUploads(objects int) {
	j.t.Helper()
	nodetest.Eventually(j.t, "the deletion of unused uploads", func() (err error) {
		_ = j.node.Read(j.ctx, func(v fsm.View) {
			for range v.Uploads("", 0) {
				err = errors.New("the state has one")
			}
		})
		if err == nil && len(j.objects()) != objects {
			err = fmt.Errorf("the store has %v", j.objects())
		}
		return err
	})
}

func TestMove_ReadsReturnWhatWasWritten(t *testing.T) {
	j := startJob(t)
	signal := must((&journal.Entry{Kind: journal.KindSignal, Name: "s", Value: fmt.Appendf(nil, "%q", strings.Repeat("s", movedSize))}).Request())
	signal.Replay = &registry.Replay{Key: "signal"}
	spaced := step("spaced", movedSize)
	spaced.Payload = bytes.Replace(spaced.Payload, []byte(`"value":`), []byte(`"value": `), 1)
	written := []registry.ProcessEventAppendRequest{
		step("alone", movedSize), step("small", movedSize-1), signal, spaced, step("old", movedSize), step("batch", 700_000), step("shared", 700_000),
	}
	for _, request := range written[:4] {
		j.write(request)
	}
	must(j.AppendEvent(t.Context(), "job", written[4], j.fence))
	must(j.Batch(j.ctx, []registry.Operation{operation.AppendEvent{ProcessID: "job", Request: written[5], Fence: j.fence}}))
	shared := written[6]
	must(j.AppendEvents(t.Context(), []registry.EventAppend{{ProcessID: "job", EventType: shared.EventType, Payload: shared.Payload, ReplayKey: shared.Replay.Key, Fence: *j.fence}}))
	j.wantStored("miiiimm")

	for _, ctx := range []context.Context{j.ctx, t.Context()} {
		first := must(j.EventsAfter(ctx, "job", 0, registry.PageRequest{}))
		if len(first.Items) != 6 {
			t.Fatalf("the first page has %d events, so it does not count the moved bytes", len(first.Items))
		}
		for i, event := range append(first.Items, must(j.RecentEvents(ctx, "job", 1, registry.PageRequest{})).Items...) {
			if event.Large != nil || !bytes.Equal(event.Payload, written[i].Payload) {
				t.Errorf("event %d is %.200s", i, event.Payload)
			}
		}
	}
}

func TestMove_Repeats(t *testing.T) {
	j := startJob(t)
	moved, inline := step("moved", movedSize), step("inline", movedSize)
	j.write(moved)
	must(j.node.AppendEvent(j.ctx, "job", inline, j.fence))

	// Each is repeated in the other way.
	must(j.node.AppendEvent(j.ctx, "job", moved, j.fence))
	j.write(inline)
	if _, err := j.AppendEvent(j.ctx, "job", step("moved", movedSize+1), j.fence); !errors.Is(err, registry.ErrReplayConflict) {
		t.Errorf("another result for the same step: %v", err)
	}
	_, err := j.Batch(j.ctx, []registry.Operation{
		operation.AppendEvent{ProcessID: "job", Request: step("twice", movedSize), Fence: j.fence},
		operation.AppendEvent{ProcessID: "job", Request: step("twice", movedSize+1), Fence: j.fence},
	})
	if !errors.Is(err, registry.ErrBatchRefused) {
		t.Errorf("two results for one step: %v", err)
	}
	j.wantStored("mi")
	j.awaitNoUnusedUploads(1)
}

// hookedStore calls before ahead of every transfer.
type hookedStore struct {
	valuestore.Store
	before func()
}

func (s hookedStore) Put(ctx context.Context, key string, size int64, sha256 string, r io.Reader) error {
	s.before()
	return s.Store.Put(ctx, key, size, sha256, r)
}

func (s hookedStore) Get(ctx context.Context, key string) (io.ReadCloser, error) {
	s.before()
	return s.Store.Get(ctx, key)
}

func TestMove_ExpiredUploadIsWrittenInline(t *testing.T) {
	j := startJob(t)
	j.SetStore(hookedStore{j.store, func() { _ = j.SweepAfter(j.ctx, 2*values.DefaultGrace) }})
	j.write(step("a", movedSize))
	j.wantStored("i")
}

func TestMove_FailingStore(t *testing.T) {
	j := startJob(t)
	j.write(step("before", movedSize))
	var transfers atomic.Int32
	j.SetStore(hookedStore{j.store, func() { transfers.Add(1) }})
	j.store.failing = "."
	j.write(step("first", movedSize))
	j.write(step("second", movedSize))
	if transfers.Load() != 1 {
		t.Errorf("the store was tried %d times", transfers.Load())
	}
	if page := must(j.EventsAfter(j.ctx, "job", 0, registry.PageRequest{})); page.Items[0].Large == nil {
		t.Error("a worker does not get the reference")
	}
	if _, err := j.EventsAfter(t.Context(), "job", 0, registry.PageRequest{}); !errors.Is(err, registry.ErrOverloaded) {
		t.Errorf("a caller that accepts no references: %v", err)
	}
	j.store.failing = ""
	j.Probe(j.ctx)
	j.write(step("after", movedSize))
	j.wantStored("miim")
}

func TestMove_HungStore(t *testing.T) {
	j := startJob(t)
	j.write(step("before", movedSize))
	var transfers atomic.Int32
	resumed := make(chan struct{})
	j.SetStore(hookedStore{j.store, func() { transfers.Add(1); <-resumed }})
	j.SetPatience(time.Millisecond)
	j.write(step("first", movedSize))
	j.write(step("second", movedSize))
	if transfers.Load() > 1 {
		t.Error("the second step has waited for the store too")
	}
	if page := must(j.EventsAfter(j.ctx, "job", 0, registry.PageRequest{})); page.Items[0].Large == nil {
		t.Error("a worker does not get the reference")
	}
	close(resumed)
	j.awaitNoUnusedUploads(1)
	j.SetPatience(nodetest.Patience)
	j.write(step("after", movedSize))
	j.wantStored("miim")
}

func TestRestore_DownloadsConcurrently(t *testing.T) {
	const steps = 5
	j := startJob(t)
	for i := range steps {
		j.write(step(fmt.Sprint(i), movedSize))
	}
	var arrived sync.WaitGroup
	arrived.Add(steps)
	j.SetStore(hookedStore{j.store, func() { arrived.Done(); arrived.Wait() }})
	must(j.EventsAfter(t.Context(), "job", 0, registry.PageRequest{}))
}

func TestRestore_ArchiveOfDeletedJob(t *testing.T) {
	j := startJob(t)
	if err := j.node.RegisterArchive(j.ctx, "archive", ""); err != nil {
		t.Fatal(err)
	}
	written := step("a", movedSize)
	j.write(written)
	j.wantStored("m")
	must(j.node.FinishProcesses(j.ctx, []registry.ProcessEnd{{ProcessID: "job", Fence: *j.fence, Output: registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}}}))
	if pruned := must(j.node.PruneTerminalProcesses(j.ctx, 1<<50)); pruned.PrunedProcesses != 1 {
		t.Fatalf("pruned: %+v", pruned)
	}
	sweep := func() {
		if err := j.SweepAfter(j.ctx, 2*values.DefaultGrace); err != nil {
			t.Fatal(err)
		}
	}
	sweep()
	page := must(j.ReadBacklog(j.ctx, registry.ArchiveCursor{}, 0))
	if got := page.Finishes[0].Events[0]; got.Large != nil || !bytes.Equal(got.Payload, written.Payload) {
		t.Errorf("the archive gets %.200s", got.Payload)
	}

	j.store.failing = "get"
	if _, err := j.ReadBacklog(j.ctx, registry.ArchiveCursor{}, 0); !errors.Is(err, registry.ErrOverloaded) {
		t.Errorf("during an outage: %v", err)
	}
	j.store.failing = ""
	j.SetStore(must(valuestore.Open(t.TempDir())))
	if _, err := j.Store(j.ctx, content); err == nil {
		t.Error("an upload went to an empty mount point, which makes the result look lost")
	}
	j.SetStore(j.store)
	if err := os.WriteFile(j.objects()[0], []byte("changed"), 0o600); err != nil {
		t.Fatal(err)
	}
	if page := must(j.ReadBacklog(j.ctx, registry.ArchiveCursor{}, 0)); page.Finishes[0].Events[0].Large == nil {
		t.Error("a lost result has no reference")
	}

	if err := j.node.AdvanceArchive(j.ctx, registry.ArchiveProgress{ID: "archive", Holder: "h", Stored: page.Finishes[0].Cursor}); err != nil {
		t.Fatal(err)
	}
	sweep()
	if left := j.objects(); len(left) > 0 {
		t.Errorf("after archiving, the store has %v", left)
	}
}
