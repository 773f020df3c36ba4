//go:build unix && slow

package e2e_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	countedSteps = 200
	// otherCommands allows for ticks and worker reports, which the node's metric counts too.
	otherCommands = countedSteps / 10
)

// stepCosts are the log commands of one step that need not wait.
var stepCosts = []struct {
	name             string
	limited, reports bool
	commands         int
}{
	{name: "plain", commands: 1},
	{name: "usage", reports: true, commands: 1},
	{name: "limited", limited: true, reports: true, commands: 2},
}

// countCommands returns how many commands a single node proposes while do runs.
func countCommands(t *testing.T, cluster *nodetest.Cluster, do func()) int {
	proposed := func() int {
		families, err := cluster.Nodes[0].Metrics().Gather()
		for _, family := range families {
			if family.GetName() == "holdfast_proposer_batch_commands" {
				return int(family.Metric[0].Histogram.GetSampleSum())
			}
		}
		t.Errorf("the node has no count of its commands: %v", err)
		return 0
	}
	before := proposed()
	do()
	return proposed() - before
}

func wantCommands(t *testing.T, what string, got, each int) {
	t.Helper()
	// The metric may count the last command only after its response.
	if want := each * countedSteps; got < want-1 || got > want+otherCommands {
		t.Errorf("%s of %d steps took %d commands, want %d for each", what, countedSteps, got, each)
	}
}

func TestStepCost_InGo(t *testing.T) {
	t.Parallel()
	cluster, c := startForPermits(t, 1)
	for _, cost := range stepCosts {
		var options []work.StepOption
		if cost.limited {
			options = append(options, work.StepLimitKeys(providerKey.Key), work.StepEstimate(work.Units{"tokens": 10}))
		}
		step := func(ctx context.Context) (any, error) {
			if cost.reports {
				return nil, work.ReportUsage(ctx, work.Units{"tokens": 7})
			}
			return nil, nil
		}
		var commands []int
		stop := runWorker(t, c, func(w *work.Worker) {
			work.Handle(w, cost.name, func(ctx context.Context, run *work.Run, _ any) (_ any, err error) {
				commands = append(commands, countCommands(t, cluster, func() {
					for i := 0; i < countedSteps && err == nil; i++ {
						_, err = work.Do(ctx, run, fmt.Sprint(i), step, options...)
					}
				}))
				if err == nil && len(commands) == 1 {
					err = work.Snooze(time.Millisecond)
				}
				return nil, err
			})
		}, work.WithLeaseTTL(10*nodetest.Patience))
		job, err := work.Submit(t.Context(), c, cost.name, nil, work.Budget(work.Units{"tokens": 1e6}))
		noError(t, err)
		awaitJob(t, c, job.ID)
		stop()
		if len(commands) != 2 {
			t.Fatalf("%s: the handler ran %d times, want a run and a replay", cost.name, len(commands))
		}
		wantCommands(t, cost.name+": the run", commands[0], cost.commands)
		wantCommands(t, cost.name+": the replay", commands[1], 0)
	}
}

func TestStepCost_OverTheJobAPI(t *testing.T) {
	t.Parallel()
	cluster, _ := startForPermits(t, 1)
	conn, err := grpc.NewClient(cluster.Addrs()[0], grpc.WithTransportCredentials(insecure.NewCredentials()))
	noError(t, err)
	defer conn.Close()
	for _, cost := range stepCosts {
		w := apiWorker{t, pb.NewJobsClient(conn), cost.name}
		_, err := w.jobs.SubmitJobs(t.Context(), &pb.SubmitJobsRequest{Jobs: []*pb.JobSpec{{Kind: cost.name, Input: []byte("null"), Budget: tokens(1e6)}}})
		noError(t, err)
		lease := w.poll("run").Lease
		wantCommands(t, cost.name+": the run", countCommands(t, cluster, func() {
			for run := uint64(1); run <= countedSteps; run++ {
				w.runStep(lease, run, cost.limited, cost.reports)
			}
		}), cost.commands)

		_, err = w.jobs.FinishJobs(t.Context(), &pb.FinishJobsRequest{Attempts: []*pb.JobFinish{{Lease: lease, Outcome: &pb.JobFinish_Release{Release: true}}}})
		noError(t, err)
		// The poll has every outcome, so the replay needs no request.
		var journal []*pb.JobCall
		wantCommands(t, cost.name+": the replay", countCommands(t, cluster, func() { journal = w.poll("replay").Journal }), 0)
		if len(journal) != countedSteps {
			t.Errorf("%s: the replay gets %d calls", cost.name, len(journal))
		}
	}
}

func tokens(n uint64) []*pb.Amount { return []*pb.Amount{{Unit: "tokens", Value: n}} }

// apiWorker makes the requests that an SDK makes.
type apiWorker struct {
	t    *testing.T
	jobs pb.JobsClient
	kind string
}

func (w apiWorker) poll(id string) *pb.JobAttempt {
	response, err := w.jobs.PollJobs(w.t.Context(), &pb.PollJobsRequest{
		Worker: &pb.JobWorker{Id: "worker", Kinds: []string{w.kind}, DerivesKeys: true},
		PollId: w.kind + id, Limit: 1, LeaseMs: 600_000, WaitMs: 30_000,
	})
	if err != nil || len(response.Attempts) != 1 {
		w.t.Fatalf("poll: %v, %v", response, err)
	}
	return response.Attempts[0]
}

func (w apiWorker) advance(advance *pb.JobAdvance) *pb.JobAttemptStatus {
	response, err := w.jobs.AdvanceJobs(w.t.Context(), &pb.AdvanceJobsRequest{Attempts: []*pb.JobAdvance{advance}})
	if err != nil || response.Statuses[0].State != pb.JobAttemptState_JOB_ATTEMPT_STATE_RUNNING {
		w.t.Fatalf("advance: %v, %v", response, err)
	}
	return response.Statuses[0]
}

func (w apiWorker) runStep(lease *pb.JobLease, run uint64, limited, reports bool) {
	record := &pb.JobRecord{Path: fmt.Sprint(run), What: &pb.JobRecord_Result{Result: []byte("null")}}
	if reports {
		record.Settlement = &pb.JobSettlement{Usage: tokens(7)}
	}
	if limited {
		permit := &pb.JobPermit{Run: run, LimitKeys: []string{providerKey.Key}, Estimate: tokens(10)}
		if status := w.advance(&pb.JobAdvance{Lease: lease, Waits: []*pb.JobWait{{Path: record.Path, Permit: permit}}}); len(status.Granted) != 1 {
			w.t.Fatalf("the permit is not granted: %v", status)
		}
		record.Settlement.Run = run
	}
	w.advance(&pb.JobAdvance{Lease: lease, Records: []*pb.JobRecord{record}})
}
