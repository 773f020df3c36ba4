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
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/work"
)

// This file decides which waits are over, and records their outcomes. Spec 9.4 and 9.10.

// progress is the state of one wait.
type progress struct {
	// result is nil while the wait is pending. Otherwise it is what the worker gets once writes are
	// stored, and it has been ready since atMs.
	result *journal.Entry
	writes []*journal.Entry
	atMs   uint64
	// offer is the signal or closing that the worker must accept first.
	offer *journal.Entry
	condition
}

// outcome is the progress of a wait that ends with a new entry.
func outcome(entry *journal.Entry, atMs uint64) progress {
	return progress{result: entry, writes: []*journal.Entry{entry}, atMs: atMs}
}

// wait resolves the waits of a request, and suspends the job if none is over.
func (d *advance) wait(ctx context.Context) error {
	pending := newSuspension(d)
	var over []progress
	var notes []journal.Write
	firstOfferMs := ^uint64(0)
	seen := make(map[string]bool)
	for _, w := range d.in.Waits {
		if seen[w.Path] {
			continue
		}
		seen[w.Path] = true
		p, member, err := d.decide(ctx, w, &notes)
		switch {
		case err != nil:
			return err
		case p.offer != nil:
			d.addOffer(w, member, p.offer)
			pending.more = true
			firstOfferMs = min(firstOfferMs, p.atMs)
		case p.result != nil:
			over = append(over, p)
			pending.addOver(w, p.result)
		default:
			pending.add(w, p.condition)
		}
	}
	// The handler must learn of a cancellation first, or it would take the end of its children for
	// their failure, and skip its cleanup.
	if err := d.refresh(ctx); err != nil || d.stop().Requested() && !d.in.CleaningUp {
		d.status.Offers, d.status.RecheckMs = nil, pollMs
		return err
	}
	// A wait that became ready after an offered signal must not win a race against it. The worker's
	// verdict follows at once, with all its waits.
	over = slices.DeleteFunc(over, func(p progress) bool { return len(p.writes) > 0 && p.atMs > firstOfferMs })
	if err := d.resolve(ctx, notes, over); err != nil {
		return err
	}
	return pending.settle(ctx)
}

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
		if err != nil || p.offer == nil {
			return p, member, err
		}
		if p.offer.Kind == journal.KindSignal {
			d.replay.Reserve(p.offer)
		}
		switch {
		case offerID(member, p.offer) != w.OfferId:
			return p, member, nil
		case w.Rejection == "":
			p.offer = nil
			return p, member, nil
		case p.offer.Kind == journal.KindSignal:
			*notes = append(*notes, journal.Write{Entry: journal.Skipped(&journal.Entry{Signal: p.offer.Name, Ordinal: p.offer.Ordinal}, w.Rejection)})
		default:
			*notes = append(*notes, journal.Write{Entry: journal.Skipped(&journal.Entry{Question: p.offer.Question}, w.Rejection)})
			return outcome(newRound(path, d.replay.LastRound(path).N+1), p.atMs), member, nil
		}
	}
}

func offerID(member journal.Path, offer *journal.Entry) string {
	return fmt.Sprintf("%d %s", cmp.Or(offer.Ordinal, offer.Question), string(member))
}

func (d *advance) addOffer(w *pb.JobWait, member journal.Path, offer *journal.Entry) {
	value := offer.Value
	if offer.Kind == journal.KindClosing {
		value = offer.Answer()
	}
	if !d.room.take(len(value) + 3*len(w.Path)) {
		d.status.RecheckMs = 1
		return
	}
	d.status.Offers = append(d.status.Offers, &pb.JobOffer{Path: w.Path, Member: string(member), OfferId: offerID(member, offer), Value: orNull(value)})
}

// resolve stores the outcomes in the order in which they became ready, and adds them to the status.
func (d *advance) resolve(ctx context.Context, writes []journal.Write, over []progress) error {
	slices.SortStableFunc(over, func(a, b progress) int { return cmp.Compare(a.atMs, b.atMs) })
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
		if winner := d.replay.Outcome(p.result.Winner); winner != nil && p.result.Kind == journal.KindSelected {
			result = append(result, winner)
		}
		result = append(result, cmp.Or(d.replay.Outcome(p.result.Path), p.result))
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
	if recorded := d.replay.Outcome(path); recorded != nil {
		return progress{result: recorded, atMs: d.replay.ReadyMs(recorded)}, nil
	}
	if round := d.replay.LastRound(path); round != nil {
		return d.checkQuestion(round), nil
	}
	if retry := d.replay.LastRetry(path); retry != nil {
		return d.checkBackoff(retry), nil
	}
	switch start := cmp.Or(d.replay.StartOfWait(path), new(journal.Entry)); start.Kind {
	case journal.KindTimer:
		if now, due := d.node.NowMs(), start.DueMs(); now < due {
			return progress{condition: condition{untilMs: due, inPlace: due-now <= shortTimerMs}}, nil
		}
		return outcome(&journal.Entry{Kind: journal.KindFired, Path: path}, start.DueMs()), nil
	case journal.KindListen:
		signal := d.replay.NextSignal(start.Signal)
		if signal == nil {
			return progress{condition: condition{signals: true, names: jobs.WaitNames{Signals: []string{start.Signal}}}}, nil
		}
		p := outcome(&journal.Entry{Kind: journal.KindReceived, Path: path, Signal: start.Signal, Ordinal: signal.Ordinal}, signal.AtMs)
		p.offer = signal
		return p, nil
	case journal.KindSpawn:
		return d.checkChild(ctx, path, start)
	}
	return progress{}, jobs.Fatal(rules.FailureInvalidStep, "the handler waits for %q, which has not been started", rules.CutText(string(path), journal.MaxPathBytes))
}

func (d *advance) checkChild(ctx context.Context, path journal.Path, spawn *journal.Entry) (progress, error) {
	child, err := jobs.ReadChild(ctx, d.node, &d.job, spawn.Child)
	if child == nil {
		return progress{condition: condition{children: []string{spawn.Child}}}, err
	}
	return outcome(child.Outcome(path, spawn), child.EndedAtMs), nil
}

func (d *advance) checkQuestion(round *journal.Entry) progress {
	sent := d.replay.Outcome(sendPath(round))
	if sent == nil || sent.Failure() { // the worker has missed the start of this round
		return progress{result: round}
	}
	deadlineMs := sent.Number()
	expired := &journal.Entry{Kind: journal.KindExpired, Path: round.Path, Error: &journal.Error{Code: work.FailureNoAnswer, Message: work.ErrNoAnswer.Error()}}
	switch closing, skipped := d.replay.Closing(round.Number()); {
	case closing == nil && d.node.NowMs() < deadlineMs:
		return progress{condition: condition{signals: true, untilMs: deadlineMs, names: jobs.WaitNames{Questions: []string{round.Path.String()}}}}
	case closing == nil: // an answer that arrives at this moment is either first, and counts, or is rejected
		return progress{result: expired, writes: []*journal.Entry{journal.Closing(round.Number(), nil, round.Number()), expired}, atMs: deadlineMs}
	case closing.Answer() == nil:
		return outcome(expired, deadlineMs)
	case skipped:
		return outcome(newRound(round.Path, round.N+1), closing.AtMs)
	default:
		p := outcome(&journal.Entry{Kind: journal.KindAnswered, Path: round.Path, Question: round.Number()}, closing.AtMs)
		p.offer = closing
		return p
	}
}

func (d *advance) checkBackoff(retry *journal.Entry) progress {
	backoffs := jobs.Backoffs{Job: &d.job, ClaimedAtMs: d.held.ClaimedAtMs, Inherited: d.lease.Inherited, LimitMs: shortBackoffMs}
	nowMs := d.node.NowMs()
	plan := backoffs.Plan(retry, d.stop(), nowMs)
	if nowMs >= retry.DueMs() && !plan.NeedsClaim {
		return progress{result: retry}
	}
	waiting := condition{untilMs: retry.DueMs(), inPlace: plan.InWorker}
	if plan.Waivable {
		waiting.backoff = retry
	}
	return progress{condition: waiting}
}

// checkSelect returns the progress of the member that became ready first, with the outcome of the select.
func (d *advance) checkSelect(ctx context.Context, path journal.Path, members []journal.Path) (first progress, winner journal.Path, err error) {
	if want := journal.GroupSelect.Path(path.Parent(), members); path != want {
		return first, "", jobs.Fatal(rules.FailureInvalidStep, "the path of this select is %q", rules.CutText(string(want), journal.MaxPathBytes))
	}
	var pending condition
	for _, member := range members {
		if d.replay.StartOfWait(member) == nil && d.replay.Outcome(member) == nil {
			return first, "", jobs.Fatal(rules.FailureInvalidStep, "%q is not a timer, signal wait or child that has been started", rules.CutText(string(member), journal.MaxPathBytes))
		}
		p, err := d.check(ctx, member)
		if err != nil {
			return first, "", err
		}
		pending.add(p.condition)
		if p.result != nil && (winner == "" || p.atMs < first.atMs) {
			first, winner = p, member
		}
	}
	if winner == "" {
		return progress{condition: pending}, "", nil
	}
	first.result = &journal.Entry{Kind: journal.KindSelected, Path: path, Winner: winner}
	first.writes = append(first.writes, first.result)
	return first, winner, nil
}
