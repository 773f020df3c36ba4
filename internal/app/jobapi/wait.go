package jobapi

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// This file finds out whether a wait is over, and records the outcomes of waits. Spec 9.4 and 9.10.

// progress is the state of one wait. The worker gets its Outcome once writes are stored.
type progress struct {
	jobs.WaitState
	writes []*journal.Entry
	// inPlace keeps the job from being suspended.
	inPlace bool
	timer   bool
	// backoff is the retry of an earlier attempt, whose delay an operator can waive.
	backoff *journal.Entry
	// unclaimed is a retry that is due, and waits only for a new claim.
	unclaimed *journal.Entry
	// resultBytes is the size of a finished child's result.
	resultBytes int
}

// unrecorded is the progress of a wait whose outcome, if it has one, is new.
func unrecorded(state jobs.WaitState) progress {
	p := progress{WaitState: state}
	if state.Closing != nil {
		p.writes = append(p.writes, state.Closing)
	}
	if state.Outcome != nil {
		p.writes = append(p.writes, state.Outcome)
	}
	return p
}

// recorded is the progress of a wait that ends with an entry of the journal.
func recorded(entry *journal.Entry, ready journal.Readiness) progress {
	return progress{WaitState: jobs.WaitState{Outcome: entry, Readiness: ready}}
}

// hasNewsOfStop reports whether the job is to stop, and the handler does not know it yet.
func (d *advance) hasNewsOfStop() bool { return d.stop().Requested() && !d.in.CleaningUp }

func offerID(member journal.Path, offer *journal.Entry) string {
	return fmt.Sprintf("%d %s", cmp.Or(offer.Ordinal, offer.Question), string(member))
}

// resolve stores the outcomes in the order in which they became ready, and adds them to the status.
func (d *advance) resolve(ctx context.Context, writes []journal.Write, over []progress) error {
	slices.SortStableFunc(over, func(a, b progress) int { return a.Compare(b.Readiness) })
	result, written := make([]*journal.Entry, 0, len(over)), make(map[journal.Path]bool)
	for _, p := range over {
		for _, entry := range p.writes {
			// A timer or child can be awaited both alone and in a select.
			if entry.Path == "" || !written[entry.Path] {
				writes, written[entry.Path] = append(writes, journal.Write{Entry: entry}), true
			}
		}
	}
	if err := d.store(ctx, writes); err != nil {
		return err
	}
	for _, p := range over {
		if winner := d.replay.Outcome(p.Outcome.Winner); winner != nil && p.Outcome.Kind == journal.KindSelected {
			result = append(result, winner)
		}
		result = append(result, cmp.Or(d.replay.Outcome(p.Outcome.Path), p.Outcome))
	}
	slices.SortStableFunc(result, func(a, b *journal.Entry) int { return cmp.Compare(a.Sequence, b.Sequence) })
	for _, entry := range slices.Compact(result) {
		call, err := d.callOf(ctx, entry)
		if err != nil {
			return err
		}
		if call == nil {
			return jobs.Fatal(rules.FailureInvalidStep, "%q is not a wait", entry.Path)
		}
		if !d.room.take(proto.Size(call)) {
			d.status.RecheckMs = 1
			break
		}
		d.status.Resolved = append(d.status.Resolved, call)
	}
	return nil
}

// check returns the progress of a single wait.
func (d *advance) check(ctx context.Context, path journal.Path) (progress, error) {
	if outcome := d.replay.Outcome(path); outcome != nil {
		return recorded(outcome, d.replay.Readiness(outcome)), nil
	}
	if round := d.replay.LastRound(path); round != nil {
		return d.checkQuestion(round), nil
	}
	if retry := d.replay.LastRetry(path); retry != nil {
		return d.checkBackoff(retry), nil
	}
	switch start := cmp.Or(d.replay.StartOfWait(path), new(journal.Entry)); start.Kind {
	case journal.KindTimer:
		p := unrecorded(jobs.CheckTimer(path, start.DueMs(), d.nowMs))
		p.inPlace = p.Outcome == nil && p.UntilMs <= d.nowMs+shortTimerMs
		p.timer = true
		return p, nil
	case journal.KindListen:
		return unrecorded(jobs.CheckSignal(d.replay, path, start.Signal)), nil
	case journal.KindSpawn:
		return d.checkChild(ctx, path, start)
	}
	return progress{}, jobs.Fatal(rules.FailureInvalidStep, "the handler waits for %q, which has not been started", rules.CutText(string(path), journal.MaxPathBytes))
}

func (d *advance) checkChild(ctx context.Context, path journal.Path, spawn *journal.Entry) (progress, error) {
	child, err := jobs.ReadChild(ctx, d.node, &d.job, spawn.Child)
	// A child that has finished during this request must not overtake a timer that has become due too.
	if child == nil || d.writesTurns() && child.EndedAtMs > d.nowMs {
		return unrecorded(jobs.WaitState{Condition: jobs.ChildCondition(spawn.Child)}), err
	}
	p := unrecorded(jobs.WaitState{Outcome: child.Outcome(path, spawn), Readiness: journal.Readiness{ReadyMs: child.EndedAtMs}})
	p.resultBytes = len(child.Output.Value)
	return p, nil
}

func (d *advance) checkQuestion(round *journal.Entry) progress {
	sent := d.replay.Outcome(sendPath(round))
	if sent == nil || sent.Failure() { // the worker has missed the start of this round
		return recorded(round, journal.Readiness{})
	}
	state := jobs.CheckQuestion(d.replay.Journal, round.Path, round.Number(), sent.Number(), d.nowMs)
	if _, skipped := d.replay.Closing(round.Number()); skipped && state.Offer != nil {
		return d.nextRound(round.Path, state.Readiness, nil)
	}
	return unrecorded(state)
}

// nextRound asks a question again after an answer that does not decode.
func (d *advance) nextRound(path journal.Path, ready journal.Readiness, prompt *journal.Prompt) progress {
	round := jobs.NewRound(path, d.replay.LastRound(path).N+1, prompt)
	return unrecorded(jobs.WaitState{Outcome: round, Readiness: ready})
}

func (d *advance) checkBackoff(retry *journal.Entry) progress {
	backoffs := jobs.Backoffs{Job: &d.job, ClaimedAtMs: d.held.ClaimedAtMs, Inherited: d.lease.Inherited, LimitMs: shortBackoffMs}
	nowMs := d.node.NowMs()
	plan := backoffs.Plan(retry, d.stop(), nowMs)
	if nowMs >= retry.DueMs() && !plan.NeedsClaim {
		return recorded(retry, journal.Readiness{})
	}
	p := progress{inPlace: plan.InWorker}
	p.UntilMs = retry.DueMs()
	if plan.Waivable {
		p.backoff = retry
	}
	if nowMs >= retry.DueMs() {
		p.unclaimed = retry
	}
	return p
}
