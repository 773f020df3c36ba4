package jobs

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestViewOf(t *testing.T) {
	type (
		record  = registry.ProcessRecord
		runs    = registry.ProcessRuns
		parking = registry.Parking
	)
	const nowMs = 100
	leaseUntil := func(ms uint64) *registry.ProcessLease {
		return &registry.ProcessLease{Owner: registry.LeaseOwnerIdentity{OwnerID: "w"}, ExpiresAtMs: ms}
	}
	disposed := func(d registry.RecoveryDisposition, started *registry.ProcessStarted) record {
		return record{ProcessRegistration: registry.ProcessRegistration{Disposition: d}, FirstStarted: started}
	}
	signals := []string{rules.EventSignal}
	failed, failing := []registry.PastLease{{Code: "down"}}, []registry.StepFailure{{Step: "a"}, {Step: "b"}}
	for name, c := range map[string]struct {
		job   record
		lease *registry.ProcessLease
		// want is the phase, holder and waits. unserved is the phase without a view from the leader.
		want, unserved string
	}{
		"new":                   {record{}, nil, "queued  []", ""},
		"leased":                {record{}, leaseUntil(nowMs + 1), "running w []", ""},
		"lease expired":         {record{}, leaseUntil(nowMs), "queued  []", ""},
		"finished with a lease": {record{Status: registry.ProcessStatus{State: registry.StateFailed}, Runs: runs{NotBeforeMs: 200}}, leaseUntil(200), "finished  []", "finished"},
		"externally owned":      {disposed(registry.ExternallyOwned, nil), nil, "running  []", "running"},
		"once, not started":     {disposed(registry.OwnerBound, nil), nil, "queued  []", ""},
		"once, started":         {disposed(registry.OwnerBound, new(registry.ProcessStarted)), nil, "running  []", "running"},
		"abandon requested":     {record{AbandonRequest: new(registry.AbandonRequest)}, nil, "waiting  []", ""},
		"delayed":               {record{Runs: runs{NotBeforeMs: 200}}, nil, "waiting  [{time  0 200}]", "waiting"},
		"delayed, claimed":      {record{Runs: runs{NotBeforeMs: 200}}, leaseUntil(200), "running w []", "waiting"},
		"attempt in backoff":    {record{Runs: runs{NotBeforeMs: 200, PastLeases: failed}}, nil, "backing_off  [{retry  0 200}]", "backing_off"},
		"backoff over":          {record{Runs: runs{PastLeases: failed}}, nil, "queued  []", ""},
		"step in backoff":       {record{Runs: runs{NotBeforeMs: 200, Parked: new(parking), FailingSteps: failing}}, nil, "backing_off  [{retry b 0 200}]", "backing_off"},
		"throttled":             {record{HeldBackBy: []string{"k"}}, nil, "waiting  [{limit k 0 0}]", "waiting"},
		"serial key":            {record{SerialWait: &registry.SerialWait{Ahead: "a"}}, nil, "waiting  [{serial_key a 0 0}]", "waiting"},
		"suspect":               {record{Suspect: true}, nil, "queued  [{crash_isolation  0 0}]", ""},
		"wait under a lease":    {record{Wait: &registry.WaitState{Name: "go"}}, leaseUntil(200), "running w [{signal go 0 0}]", ""},
		"unnamed signal":        {record{Runs: runs{Parked: &parking{EventTypes: signals}}}, nil, "waiting  [{signal  0 0}]", "waiting"},
		"named waits": {
			record{Runs: runs{NotBeforeMs: 200, Parked: &parking{EventTypes: signals, Signals: []string{"s"}, Questions: []string{"q"}}}}, nil,
			"waiting  [{signal s 0 0} {answer q 0 0} {time  0 200}]", "waiting",
		},
		"event, process and child": {
			record{Runs: runs{Parked: &parking{EventTypes: []string{"e"}, ProcessID: "p", Children: []registry.ChildWait{{ProcessIDs: []string{"c"}}}}}}, nil,
			"waiting  [{event e 0 0} {process p 0 0} {children c 1 0}]", "waiting",
		},
		"children": {
			record{Runs: runs{Parked: &parking{Children: []registry.ChildWait{{ProcessIDs: []string{"a"}}, {ProcessIDs: []string{"b", "c"}}}}}}, nil,
			"waiting  [{children  3 0}]", "waiting",
		},
	} {
		t.Run(name, func(t *testing.T) {
			if c.job.Status.State == 0 {
				c.job.Status.State = registry.StateRunning
			}
			view := ViewOf(&c.job, c.lease, nowMs)
			if got := fmt.Sprintf("%v %s %v", view.Phase, view.Holder, view.Waits); got != c.want {
				t.Errorf("the view is %q, want %q", got, c.want)
			}
			if got := ServedView(&c.job).Phase.String(); got != c.unserved {
				t.Errorf("without a served view the phase is %q, want %q", got, c.unserved)
			}
		})
	}
}

func TestParking_NamesNeverMakeItInvalid(t *testing.T) {
	names := Condition{Questions: []string{"b", "a", "b"}}
	for i := range 2 * registry.MaxParkedNames {
		names.Add(Condition{Signals: []string{fmt.Sprint(i, "\xff\n", strings.Repeat("é", registry.MaxParkedNameBytes))}})
	}
	parking := registry.Parking{EventTypes: []string{rules.EventSignal}, Signals: names.Signals}
	if rules.ValidateParking(parking) == nil {
		t.Error("the names are accepted as they are")
	}
	parking = names.Parking(0, false)
	if err := rules.ValidateParking(parking); err != nil || len(parking.Signals) != registry.MaxParkedNames || fmt.Sprint(parking.Questions) != "[a b]" {
		t.Errorf("%v: %d signals, and the questions %q", err, len(parking.Signals), parking.Questions)
	}
}
