//go:build slow

package check

import (
	"fmt"
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

func jobWith(id string, policy registry.ProcessPolicy) model.RegisterProcess {
	r := registration(id, "0")
	r.Policy = policy
	return model.RegisterProcess{Registration: r}
}

// endExhausted does what a leader does by itself.
func (s *sim) endExhausted() {
	var seen []*registry.ProcessRecord
	for i := range s.processes {
		if record := s.state.Do(model.GetProcess{ProcessID: fmt.Sprint("p", i)}).Record; record != nil {
			seen = append(seen, record)
		}
	}
	s.state.Do(model.EndExhausted{Seen: seen})
}

// simulateJobs makes a history of work that fails and is parked. Processes with an
// even number are not completed, since a failure after that does not count.
func simulateJobs(seed uint64, calls, lost int) *history.History {
	s := newSim(seed, lost)
	s.processes = 12
	for range calls {
		lease := s.lease()
		completion := registry.ProcessLeaseCompletion{ProcessID: lease.ProcessID, LeaseToken: lease.LeaseToken}
		number := 0
		fmt.Sscanf(lease.ProcessID, "p%d", &number)
		s.counts++
		switch n := s.random.IntN(10); {
		case n < 2:
			number = s.random.IntN(s.processes)
			policy := registry.ProcessPolicy{Priority: uint8(number % 5), MaxFailures: uint64(1 + number%4), Backoff: registry.Backoff{FirstMs: 20, LongestMs: 100}}
			call := jobWith(fmt.Sprint("p", number), policy)
			call.Registration.NotBefore.AfterMs = uint64(number%3) * 100
			s.do(call)
		case n < 5:
			s.do(model.ClaimNext{Owner: owner(fmt.Sprint("w", s.counts)), TTLMs: 50 + s.random.Uint64N(300), Limit: 1 + s.random.IntN(2), Kinds: []string{"external"}})
		case n < 6:
			s.do(s.appendTo(s.process(), nil))
		case n < 8:
			parking := registry.Parking{EventTypes: []string{"entry"}, AfterSequence: s.random.Uint64N(3)}
			parking.Until.AfterMs = s.random.Uint64N(2) * 100
			s.do(model.Park{Completion: completion, Parking: parking})
		case number%2 == 0:
			failure := &registry.RunFailure{Code: "broken", Message: fmt.Sprint(s.counts)}
			s.do(model.ReleaseForRetry{Completion: completion, Retry: registry.Retry{Failure: failure}})
		case s.random.IntN(3) == 0:
			output := registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}
			s.do(model.CompleteProcess{ProcessID: lease.ProcessID, Output: output, Fence: lease.Fence()})
		}
		s.endExhausted()
	}
	return s.history()
}

func TestHistoriesOfJobsAreFoundRight(t *testing.T) {
	areFoundRight(t, simulateJobs, 30, 200, 0, 4, 20)
}

// TestWhatIsWrongWithJobsIsFound breaks a history in one place.
func TestWhatIsWrongWithJobsIsFound(t *testing.T) {
	type jobs struct {
		*history.History
		// second to fourth are the times that p0 was handed out, after p1.
		second, third, fourth *history.Op
		signal                *history.Op
		last                  *registry.ProcessRecord
	}
	make := func() *jobs {
		j, s := new(jobs), newSim(1, 0)
		claim := func(id string) (*history.Op, registry.ProcessLeaseCompletion) {
			s.counts++
			o := s.do(model.ClaimNext{Owner: owner(fmt.Sprint("w", s.counts)), TTLMs: 10_000, Limit: 1, Kinds: []string{"external"}})
			if len(o.Answer.Claims) != 1 || o.Answer.Claims[0].Lease.ProcessID != id {
				t.Fatalf("%+v was handed out, not %s", o.Answer.Claims, id)
			}
			return o, registry.ProcessLeaseCompletion{ProcessID: id, LeaseToken: o.Answer.Claims[0].Lease.LeaseToken}
		}
		s.do(jobWith("p0", registry.ProcessPolicy{Priority: 1, MaxFailures: 3}))
		s.do(jobWith("p1", registry.ProcessPolicy{Priority: 2, MaxFailures: 3}))
		claim("p1")
		var lease registry.ProcessLeaseCompletion
		j.second, lease = claim("p0")
		s.do(model.ReleaseForRetry{Completion: lease, Retry: registry.Retry{Failure: &registry.RunFailure{Code: "broken"}}})
		j.third, lease = claim("p0")
		s.do(model.Park{Completion: lease, Parking: registry.Parking{EventTypes: []string{"entry"}}})
		j.signal = s.do(s.appendTo("p0", nil))
		j.fourth, _ = claim("p0")
		j.History = s.history()
		for _, o := range j.Ops {
			if call, reads := o.Call.(model.GetProcess); reads && call.ProcessID == "p0" {
				j.last = o.Answer.Record
			}
		}
		return j
	}
	expectNothing(t, Judge(make().History, whole))
	for _, test := range []struct {
		name  string
		spoil func(*jobs)
		want  Sentence
	}{
		{"handed out behind something of a smaller priority", func(j *jobs) { j.second.Answer.Claims[0].Record.Policy.Priority = 3 }, PriorityHolds},
		{"passed over just before a fill", func(j *jobs) {
			j.second.Answer.Claims[0].Record.Policy.Priority = 3
			j.Fills = []history.Fill{{RisingNs: j.second.InvokeNs, EndNs: j.second.ReturnNs}}
		}, PriorityHolds},
		{"handed out while nothing had come", func(j *jobs) {
			j.Ops = slices.DeleteFunc(j.Ops, func(o *history.Op) bool { return o == j.signal })
		}, ParkedWaits},
		{"handed out after its last failure", func(j *jobs) { j.third.Answer.Claims[0].Record.Policy.MaxFailures = 1 }, FailuresEnd},
		{"a failure is forgotten", func(j *jobs) { j.last.Runs.Failures = 0 }, FailuresEnd},
		{"ended as failed too early", func(j *jobs) {
			j.last.Status = registry.ProcessStatus{State: registry.StateFailed, AwaitOutput: &registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Code: "broken"}}
		}, FailuresEnd},
		{"a signal is lost", func(j *jobs) { j.last.Runs.Parked = &registry.Parking{EventTypes: []string{"entry"}} }, NothingIsLost},
		{"nobody gets it", func(j *jobs) {
			late := *j.third
			late.Index, late.Answer.Claims = len(j.Ops), nil
			late.InvokeNs, late.ReturnNs = late.InvokeNs+60e9, late.ReturnNs+60e9
			j.Ops = append(j.Ops, &late)
		}, NothingIsLost},
	} {
		t.Run(test.name, func(t *testing.T) {
			j := make()
			test.spoil(j)
			violations := Judge(j.History, whole).Violations()
			if !slices.ContainsFunc(violations, func(v Violation) bool { return v.Sentence == test.want }) {
				t.Errorf("found %v", violations)
			}
		})
	}
}
