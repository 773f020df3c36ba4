package workflow_test

import (
	"cmp"
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

type person struct{ Name string }

func forEach(body program, items ...any) program {
	return func(ctx context.Context, f *flow) error {
		return errOf(work.Map(ctx, f.run, "items", items, 1, func(ctx context.Context, _ any) (any, error) { return nil, body(ctx, f) }))
	}
}

func TestMap_OverStructs(t *testing.T) {
	type extended struct{ Name, Currency string }
	ann, bob, eve := person{"ann"}, person{"bob"}, person{"eve"}
	pay, child := step("pay", works), spawn("child", "works")
	deploy := func(x *fixture, before, after program) (stop func()) {
		stop = x.start(sequence(before, receive("go")))
		x.await("the wait for the signal", func(work.Job) bool { return len(x.entries(journal.KindListen)) > 0 })
		stop()
		x.takeRuns()
		x.signal("go", "")
		return x.serve(sequence(after, receive("go")), work.HandlerVersion(2))
	}

	for name, test := range map[string]struct{ before, after program }{
		"values":    {forEach(pay, ann, bob), forEach(pay, bob, ann)},
		"pointers":  {forEach(pay, &ann, &bob), forEach(pay, &bob, &ann)},
		"children":  {forEach(child, ann, bob), forEach(child, bob, ann)},
		"inserted":  {forEach(pay, ann, bob), forEach(pay, ann, eve, bob)},
		"new_field": {forEach(pay, ann, bob), forEach(pay, extended{Name: "bob"}, extended{Name: "ann"})},
		"outer_map": {forEach(forEach(pay, 1), ann, bob), forEach(forEach(pay, 1), bob, ann)},
		"inner_map": {forEach(forEach(pay, ann, bob), eve), forEach(forEach(pay, bob, ann), eve)},
	} {
		inBubble(t, "stops/"+name, func(x *fixture) {
			stop := deploy(x, test.before, test.after)
			x.contains(x.failsAttempt(work.FailureReplayDiverged), "another item")
			stop()
			x.serve(sequence(test.before, receive("go")))
			x.equal("the state", x.awaitEnd().State, "completed")
			x.hasRun("")
		})
	}

	for name, test := range map[string]struct {
		item     any
		warnings string
	}{
		"unchanged":    {ann, "[]"},
		"empty_field":  {extended{Name: "ann"}, "[]"},
		"filled_field": {extended{"ann", "EUR"}, "step 'items/0/pay' was recorded for an item with other fields or values"},
		"other_value":  {eve, "other fields or values"},
	} {
		inBubble(t, "proceeds/"+name, func(x *fixture) {
			deploy(x, forEach(pay, ann, bob, bob), forEach(pay, test.item, bob, bob))
			x.completes("")
			x.hasRun("")
			x.contains(x.warnings(), test.warnings)
		})
	}

	inBubble(t, "stops/other_value_in_same_version", func(x *fixture) {
		stop := x.start(sequence(forEach(pay, ann), receive("go")))
		x.awaitSuspension()
		stop()
		x.serve(sequence(forEach(pay, eve), receive("go")))
		x.signal("go", "")
		x.contains(x.failsAttempt(work.FailureReplayDiverged), "other fields or values", "raise the version")
	})

	inBubble(t, "stops/halfway", func(x *fixture) {
		payAndWait := sequence(pay, receive("go"))
		deploy(x, forEach(payAndWait, ann, bob), forEach(payAndWait, bob, ann))
		x.contains(x.failsAttempt(work.FailureReplayDiverged), "another item", "A restart repeats every item")
		x.hasRun("")
	})

	// A nil item leaves the entries that 0.5.0 stored for a struct.
	inBubble(t, "proceeds/no_recorded_digest", func(x *fixture) {
		deploy(x, forEach(pay, nil, nil), forEach(pay, ann, nil))
		x.completes("")
		x.equal("the warnings", x.warnings(), "[]")
	})

	inBubble(t, "released_digest_omits_structs", func(x *fixture) {
		x.start(forEach(forEach(pay, ann), "a"))
		x.completes("")
		x.equal("the digest", x.entries(journal.KindResult)[0].Digest, "1:/ca978112ca1bbdca")
	})
}

func TestMap_ShiftedByContinue(t *testing.T) {
	// With one slot, the shifted item would start a step. With two, the next item would also spawn a child.
	for _, limit := range []int{1, 2} {
		inBubble(t, fmt.Sprint("starts_nothing/", limit), func(x *fixture) {
			x.failAndRepair(func(ctx context.Context, f *flow) error {
				paid := []string{"works-ann", "works-bob"}
				err := f.step(ctx, "pay-ann", down)
				if err != nil {
					paid = paid[1:]
				}
				_, mailErr := work.Map(ctx, f.run, "mails", paid, limit, func(ctx context.Context, name string) (string, error) {
					mail := work.Spawn[string](ctx, f.run, "mail", "child", name)
					_ = f.step(ctx, "log-"+name, works)
					return mail.Await(ctx)
				})
				return cmp.Or(err, mailErr)
			})
			x.must(x.continueJob(registry.Continuation{From: "work.end"}))
			x.contains(x.failsAttempt(work.FailureReplayDiverged), "another item")
			x.hasRun("pay-ann")
			x.equal("the spawns", len(x.entries(journal.KindSpawn)), "1")
		})
	}
	inBubble(t, "is_an_obstacle", func(x *fixture) {
		x.failAndRepair(func(ctx context.Context, f *flow) error {
			people := []any{person{"ann"}, person{"bob"}}
			dropAnn := func(context.Context, *flow) error {
				people = people[1:]
				return nil
			}
			mail := func(ctx context.Context, f *flow) error { return forEach(step("mail", works), people...)(ctx, f) }
			return settle(withUndo(step("pay-ann", down), dropAnn), sequence(sleep("pause", time.Minute), mail))(ctx, f)
		})
		x.contains(x.continueJob(registry.Continuation{}), "items/0/mail")
	})
}
