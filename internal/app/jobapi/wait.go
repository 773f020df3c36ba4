package jobapi

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// This file offers signals and answers to the worker, and records the outcomes of waits. Spec 9.4 and 9.10.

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

// wait resolves the waits of a request, and suspends the job if none is over.
func (d *advance) wait(ctx context.Context) error {
	if d.writesTurns() {
		return d.waitInWorkflow(ctx)
	}
	d.nowMs = d.node.NowMs()
	pending := d.newSuspension()
	var over []progress
	var notes []journal.Write
	var permits []*pb.JobWait
	firstOffer := journal.Readiness{ReadyMs: math.MaxUint64}
	seen := make(map[string]bool)
	for _, w := range d.in.Waits {
		if seen[w.Path] {
			continue
		}
		seen[w.Path] = true
		if w.Permit != nil {
			permits = append(permits, w)
			continue
		}
		p, member, err := d.decide(ctx, w, &notes)
		switch {
		case err != nil:
			return err
		case p.Offer != nil:
			d.addOffer(w, member, p.Offer)
			pending.more = true
			if p.Before(firstOffer) {
				firstOffer = p.Readiness
			}
		case p.Outcome != nil:
			over = append(over, p)
			pending.addOver(w, p.Outcome)
		default:
			pending.add(w, p)
		}
	}
	// The handler must learn of a cancellation first, or it would take the end of its children for
	// their failure, and skip its cleanup.
	if err := d.refresh(ctx); err != nil || d.hasNewsOfStop() {
		d.status.Offers, d.status.RecheckMs = nil, pollMs
		return err
	}
	if len(permits) > 0 {
		denied, err := d.acquire(ctx, permits, pending)
		if err != nil {
			return err
		}
		over = append(over, denied...)
	}
	// A wait that became ready after an offered signal must not win a race against it, even if a select
	// has recorded its outcome. The worker's verdict follows at once, with all its waits.
	over = slices.DeleteFunc(over, func(p progress) bool { return firstOffer.Before(p.Readiness) })
	if err := d.resolve(ctx, notes, over); err != nil {
		return err
	}
	return pending.settle(ctx)
}

// hasNewsOfStop reports whether the job is to stop, and the handler does not know it yet.
func (d *advance) hasNewsOfStop() bool { return d.stop().Requested() && !d.in.CleaningUp }

// decide returns the progress of a wait after the worker's verdict on its last offer. member is the path
// that an offer is for.
func (d *advance) decide(ctx context.Context, w *pb.JobWait, notes *[]journal.Write) (p progress, member journal.Path, err error) {
	path := journal.Path(w.Path)
	for {
		member = path
		if len(w.Members) == 0 || d.replay.Outcome(path) != nil {
			p, err = d.check(ctx, path)
		} else {
			p, member, err = d.checkSelect(ctx, path, pathsOf(w.Members))
		}
		if err != nil || p.Offer == nil {
			return p, member, err
		}
		if p.Offer.Kind == journal.KindSignal {
			d.replay.Reserve(p.Offer)
		}
		switch {
		case offerID(member, p.Offer) != w.OfferId:
			return p, member, nil
		case w.Rejection == "":
			p.Offer = nil
			return p, member, nil
		}
		*notes = append(*notes, journal.Write{Entry: jobs.Skipped(p.Offer, w.Rejection)})
		if p.Offer.Kind == journal.KindClosing {
			prompt, err := promptOf(path, w.Prompt)
			return d.nextRound(path, p.Readiness, prompt), member, err
		}
	}
}

func offerID(member journal.Path, offer *journal.Entry) string {
	return fmt.Sprintf("%d %s", cmp.Or(offer.Ordinal, offer.Question), string(member))
}

func (d *advance) addOffer(w *pb.JobWait, member journal.Path, offer *journal.Entry) {
	value := offer.Sent()
	if !d.room.take(len(value) + 3*len(w.Path)) {
		d.status.RecheckMs = 1
		return
	}
	d.status.Offers = append(d.status.Offers, &pb.JobOffer{Path: w.Path, Member: string(member), OfferId: offerID(member, offer), Value: orNull(value)})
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

// checkSelect returns the progress of the member that became ready first, with the outcome of the select.
func (d *advance) checkSelect(ctx context.Context, path journal.Path, members []journal.Path) (first progress, winner journal.Path, err error) {
	if want := journal.GroupSelect.Path(path.Parent(), members); path != want {
		return first, "", jobs.Fatal(rules.FailureInvalidStep, "the path of this select is %q", rules.CutText(string(want), journal.MaxPathBytes))
	}
	var pending progress
	for _, member := range members {
		if d.replay.StartOfWait(member) == nil && d.replay.Outcome(member) == nil {
			return first, "", jobs.Fatal(rules.FailureInvalidStep, "%q is not a timer, signal wait or child that has been started", rules.CutText(string(member), journal.MaxPathBytes))
		}
		p, err := d.check(ctx, member)
		if err != nil {
			return first, "", err
		}
		pending.Add(p.Condition)
		pending.inPlace = pending.inPlace || p.inPlace
		if p.Outcome != nil && (winner == "" || p.Before(first.Readiness)) {
			first, winner = p, member
		}
	}
	if winner == "" {
		return pending, "", nil
	}
	first.Outcome = &journal.Entry{Kind: journal.KindSelected, Path: path, Winner: winner}
	first.writes = append(first.writes, first.Outcome)
	return first, winner, nil
}
