package jobapi_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"sync"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/app/jobapi"
	"github.com/holdfast-registry/holdfast/internal/app/values"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

var (
	cacheSeed    = flag.Uint64("cache.seed", 0, "the seed of the journal cache's property test; 0 picks one")
	cacheActions = flag.Int("cache.actions", 150, "the number of its actions")
)

// cacheWorld runs one job through a service of its own, whose cache it can inspect.
type cacheWorld struct {
	*api
	service *jobapi.Service
	random  *rand.Rand
	lease   *pb.JobLease
	names   int
	// copied has the pages that a worker would have cached.
	copied *pb.ReadJournalResponse
}

// After each random action, the node's cached journal equals a freshly parsed one, and a worker's cached
// pages equal those that a node without a cache returns. Readers share the journal all the while.
func TestJournalCache_EqualsAFreshJournal(t *testing.T) {
	seed := *cacheSeed
	if seed == 0 {
		seed = rand.Uint64()
	}
	t.Logf("-cache.seed %d", seed)
	w := &cacheWorld{api: start(t, 1, nil), random: rand.New(rand.NewPCG(seed, 0))}
	w.service = w.newService()
	w.submit("j", "")
	w.claim()
	actions := []func(){w.step, w.step, w.retry, w.receive, w.receive, w.ask, w.reclaim, w.replace}
	for range *cacheActions {
		var readers sync.WaitGroup
		for range 2 {
			readers.Go(func() { // they fail if the job is replaced meanwhile
				_, _ = w.service.ReadJournal(t.Context(), &pb.ReadJournalRequest{JobId: "j"})
				_, _ = w.service.GetJob(t.Context(), &pb.GetJobRequest{JobId: "j"})
			})
		}
		actions[w.random.IntN(len(actions))]()
		readers.Wait()
		w.compareJournals()
		w.comparePages()
	}
}

func (w *cacheWorld) newService() *jobapi.Service {
	node := w.nodes.Nodes[0].Node
	store, err := values.New(node, values.Config{DataDir: w.nodes.Dir(0), Logger: nodetest.Logger(w.t)})
	check(w.t, err)
	return jobapi.New(node, store, nil, 1)
}

// must returns the response to a call of the service.
func must[In, Out any](t *testing.T, call func(context.Context, In) (Out, error), in In) Out {
	t.Helper()
	out, err := call(t.Context(), in)
	check(t, err)
	return out
}

func (w *cacheWorld) name() string {
	w.names++
	return fmt.Sprintf("%s%d", []string{"", "scope/"}[w.random.IntN(2)], w.names)
}

func (w *cacheWorld) value() []byte {
	return fmt.Appendf(nil, `["%d%s"]`, w.random.Uint32(), strings.Repeat("<", w.random.IntN(3000)))
}

func (w *cacheWorld) claim() {
	in := &pb.PollJobsRequest{Worker: &pb.JobWorker{Id: "w", Kinds: []string{"job"}}, PollId: w.name(), Limit: 1, LeaseMs: 600_000, WaitMs: 30_000}
	w.lease = must(w.t, w.service.PollJobs, in).Attempts[0].Lease
}

// advance sometimes repeats its request, as if the response had been lost.
func (w *cacheWorld) advance(in *pb.JobAdvance) (status *pb.JobAttemptStatus) {
	in.Lease = w.lease
	for range 1 + w.random.IntN(2) {
		status = must(w.t, w.service.AdvanceJobs, &pb.AdvanceJobsRequest{Attempts: []*pb.JobAdvance{in}}).Statuses[0]
		if status.State != pb.JobAttemptState_JOB_ATTEMPT_STATE_RUNNING {
			w.t.Fatalf("%v has the status %v", in, status)
		}
	}
	return status
}

func (w *cacheWorld) record(r *pb.JobRecord) *pb.JobCall {
	called := &pb.JobTraceEvent{Type: pb.JobTraceEventType_JOB_TRACE_EVENT_TYPE_CALLED, Path: r.Path}
	return w.advance(&pb.JobAdvance{Records: []*pb.JobRecord{r}, Trace: []*pb.JobTraceEvent{called}}).Recorded[0]
}

func (w *cacheWorld) step() {
	w.record(&pb.JobRecord{Path: w.name(), What: &pb.JobRecord_Result{Result: w.value()}})
}

func (w *cacheWorld) retry() {
	failure := &pb.JobStepFailure{Failure: &pb.JobFailure{Final: w.random.IntN(2) == 0}}
	w.record(&pb.JobRecord{Path: w.name(), What: &pb.JobRecord_Failure{Failure: failure}})
}

func (w *cacheWorld) receive() {
	path, name := w.name(), []string{"a", "b"}[w.random.IntN(2)]
	w.record(&pb.JobRecord{Path: path, What: &pb.JobRecord_Signal{Signal: name}})
	for range 1 + w.random.IntN(2) {
		must(w.t, w.service.SignalJob, &pb.SignalJobRequest{JobId: "j", Name: name, Value: w.value()})
	}
	w.decideOffer(path)
}

func (w *cacheWorld) ask() {
	path := w.name()
	round := w.record(&pb.JobRecord{Path: path, What: &pb.JobRecord_Question{Question: true}})
	w.record(&pb.JobRecord{Path: round.GetSendPath(), What: &pb.JobRecord_SentWithinMs{SentWithinMs: day}})
	if w.random.IntN(3) == 0 {
		return // it stays open
	}
	answer := &pb.AnswerJobRequest{JobId: "j", Number: round.GetNumber(), Value: w.value(), RequestId: path}
	for range 2 {
		must(w.t, w.service.AnswerJob, answer)
	}
	w.decideOffer(path)
}

// decideOffer takes or rejects what a wait is offered.
func (w *cacheWorld) decideOffer(path string) {
	wait := &pb.JobWait{Path: path}
	wait.OfferId = w.advance(&pb.JobAdvance{Waits: []*pb.JobWait{wait}}).Offers[0].OfferId
	if w.random.IntN(4) == 0 {
		wait.Rejection = "it does not decode"
	}
	w.advance(&pb.JobAdvance{Waits: []*pb.JobWait{wait}})
}

func (w *cacheWorld) reclaim() {
	release := &pb.JobFinish{Lease: w.lease, Outcome: &pb.JobFinish_Release{Release: true}}
	must(w.t, w.service.FinishJobs, &pb.FinishJobsRequest{Attempts: []*pb.JobFinish{release}})
	w.claim()
}

// replace gives the ID to another generation or job. It goes through the node's own service, so the
// one under test is not told.
func (w *cacheWorld) replace() {
	if w.random.IntN(2) == 0 {
		return // journals should get long
	}
	w.call("FinishJobs", `{"attempts": [{"lease": {"job_id": "j", "token": %q, "fencing_token": %d}, "failure": {"final": true}}]}`, w.lease.Token, w.lease.FencingToken)
	if how := w.random.IntN(4); how > 0 {
		continuation := registry.Continuation{From: "work.end"}
		if how == 1 {
			continuation = registry.Continuation{Restart: true}
		}
		_, err := w.registry.ContinueProcess(w.t.Context(), "j", continuation)
		check(w.t, err)
	} else {
		_, err := w.registry.PruneTerminalProcesses(w.t.Context(), 1<<63)
		check(w.t, err)
		w.submit("j", "")
	}
	w.claim()
}

func (w *cacheWorld) compareJournals() {
	job := w.api.record("j")
	events, err := jobs.ReadEvents(w.t.Context(), w.registry, "j", 0)
	check(w.t, err)
	check(w.t, w.service.InspectJournal(w.t.Context(), &job, func(cached *journal.Journal) {
		if !reflect.DeepEqual(cached, journal.Load(events)) {
			w.t.Fatalf("the cached journal differs from that of the %d events", len(events))
		}
	}))
}

func (w *cacheWorld) comparePages() {
	fresh := must(w.t, w.newService().ReadJournal, &pb.ReadJournalRequest{JobId: "j"})
	if fresh.GetJournalId() != w.copied.GetJournalId() {
		w.copied = new(pb.ReadJournalResponse)
	}
	proto.Merge(w.copied, must(w.t, w.service.ReadJournal, &pb.ReadJournalRequest{JobId: "j", After: w.copied.GetJournalEnd()}))
	if !proto.Equal(w.copied, fresh) {
		w.t.Fatalf("the cached pages are %.2000v\nand fresh ones %.2000v", w.copied, fresh)
	}
}
