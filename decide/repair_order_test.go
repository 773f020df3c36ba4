package decide

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
)

// A repair is prepared as a client or an operator would, and returns the function that makes its last write.
type repair func(f family, id string) (write func() error)

func singly(how registry.Continuation) repair {
	return func(f family, id string) func() error {
		return func() error {
			_, err := f.ContinueProcess(f.Context(), id, how)
			return err
		}
	}
}

func inBulk(action registry.BulkAction) repair {
	return func(f family, id string) func() error {
		record, err := f.GetProcess(f.Context(), id)
		f.must(nil, err)
		filter := registry.ProcessListFilter{Kind: record.Identity.Kind}
		if cause := record.Provenance.CausedBy; cause != nil {
			filter.CausedBy = cause.ProcessID
		}
		f.must(f.StartBulk(f.Context(), registry.BulkSpec{Action: action, Filter: filter}))
		f.must(f.RunBulks(f.Context())) // the first step only selects
		return func() error {
			_, err := f.RunBulks(f.Context())
			return err
		}
	}
}

func byCopy(batched bool) repair {
	return func(f family, id string) func() error {
		record, err := f.GetProcess(f.Context(), id)
		f.must(nil, err)
		copied := record.ProcessRegistration
		copied.ID, copied.Parent, copied.EventTypes = id+"-retry-1", nil, rules.DeclaredEventTypes(copied.EventTypes)
		copied.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: id}
		return func() (err error) {
			if batched {
				_, err = f.Batch(f.Context(), []registry.Operation{operation.RegisterProcess{Registration: copied}})
			} else {
				_, err = f.RegisterProcess(f.Context(), copied)
			}
			return err
		}
	}
}

func (f family) wantRunning(want int) {
	f.Helper()
	page, err := f.ListNonTerminal(f.Context(), registry.PageRequest{})
	f.must(nil, err)
	if len(page.Items) != want {
		f.Errorf("%d jobs are running, want %d", len(page.Items), want)
	}
}

func TestRepair_IsNotOvertaken(t *testing.T) {
	restart, resume := singly(registry.Continuation{Restart: true}), singly(registry.Continuation{})
	for name, test := range map[string]struct {
		parent, child repair
		link          registry.ParentLink
	}{
		"restart and continue":      {parent: restart, child: resume},
		"bulk restart and continue": {parent: inBulk(registry.BulkRestart), child: resume},
		"restart and bulk continue": {parent: restart, child: inBulk(registry.BulkContinue)},
		"copy and continue":         {parent: byCopy(false), child: resume},
		"batched copy and continue": {parent: byCopy(true), child: resume},
		"restart and copy":          {parent: restart, child: byCopy(false), link: detached},
		"restart and batched copy":  {parent: restart, child: byCopy(true), link: detached},
	} {
		for order, childFirst := range map[string]bool{"/parent first": false, "/child first": true} {
			t.Run(name+order, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					f := newFamily(t)
					f.add("order", "order", "", nil)
					f.failThrough("order", "child", test.link)
					first, second := test.parent(f, "order"), test.child(f, "child")
					if childFirst {
						first, second = second, first
					}
					done := make(chan error, 1)
					f.log.between = func() {
						f.log.between = nil
						go func() { done <- second() }()
						synctest.Wait()
					}
					f.must(nil, first())
					if err := <-done; err != nil && !errors.Is(err, registry.ErrInvalidArgument) {
						t.Fatal(err)
					}
					if !childFirst || !test.link.Detached {
						f.wantRunning(1)
						return
					}
					// A restart repeats a detached child, and must say so.
					record, err := f.GetProcess(t.Context(), "order")
					if err != nil || len(record.Runs.Warnings) != 1 {
						t.Errorf("the warnings are %q: %v", record.Runs.Warnings, err)
					}
				})
			})
		}
	}
}

// lateLog gives up on its first command, and commits it just before the next one.
type lateLog struct {
	*testLog
	gaveUp bool
	late   *fsm.Command
}

func (l *lateLog) Propose(_ context.Context, decide Decision) (fsm.Result, error) {
	c, err := decide(l.machine)
	if err != nil {
		return fsm.Result{}, err
	}
	if !l.gaveUp {
		l.gaveUp, l.late = true, &c
		return fsm.Result{}, registry.ErrOutcomeUnknown
	}
	if l.late != nil {
		if _, err := l.commit(*l.late); err != nil {
			return fsm.Result{}, err
		}
		l.late = nil
	}
	return l.commit(c)
}

func TestRepair_SeesAnEarlierOneThatTimedOut(t *testing.T) {
	f := newFamily(t)
	f.add("order", "order", "", nil)
	f.failThrough("order", "child", registry.ParentLink{})
	f.Registry = Through(f.Registry, func(Log) Log { return &lateLog{testLog: f.log} })
	if _, err := f.ContinueProcess(t.Context(), "order", registry.Continuation{Restart: true}); !errors.Is(err, registry.ErrOutcomeUnknown) {
		t.Fatal(err)
	}
	f.wantContinue("child", "", "has started over")
}

func TestRepair_StopsWaitingWhenCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFamily(t)
		f.add("order", "order", "", nil)
		f.fail("order")
		f.log.between = func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if _, err := f.ContinueProcess(ctx, "order", registry.Continuation{}); !errors.Is(err, registry.ErrNoLeader) {
				t.Errorf("the second call returned %v", err)
			}
		}
		f.restart("order")
	})
}

// reelectedLog begins a new term after its first decision.
type reelectedLog struct {
	*testLog
	t       *testing.T
	decided int
}

func (l *reelectedLog) Propose(_ context.Context, decide Decision) (fsm.Result, error) {
	l.decided++
	if l.decided == 2 {
		takeover, err := l.machine.Encode(fsm.Command{Body: &fsm.Takeover{Proposer: "n1", ClusterID: "c"}})
		if err == nil {
			l.index++
			_, err = l.machine.Apply(l.index, 2, fsm.AppendEntry(nil, 2, l.stamp, 1, takeover))
		}
		if err != nil {
			l.t.Fatal(err)
		}
	}
	if _, err := decide(l.machine); err != nil {
		return fsm.Result{}, err
	}
	l.t.Fatal("a plan of the previous term was proposed")
	return fsm.Result{}, nil
}

func TestContinue_OfALargeTreeEndsWithItsTerm(t *testing.T) {
	f := newFamily(t)
	f.spawnMany("order", maxStepProcesses+1)
	f.Registry = Through(f.Registry, func(Log) Log { return &reelectedLog{testLog: f.log, t: t} })
	f.wantContinue("order", "", "leadership changed")
}
