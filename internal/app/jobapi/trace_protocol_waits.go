package jobapi

import (
	"context"
	"math"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// This file ends the waits of an attempt without turns, and suspends its job. Spec 9.4 and 9.10.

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

func (d *advance) addOffer(w *pb.JobWait, member journal.Path, offer *journal.Entry) {
	value := offer.Sent()
	if !d.room.take(len(value) + 3*len(w.Path)) {
		d.status.RecheckMs = 1
		return
	}
	d.status.Offers = append(d.status.Offers, &pb.JobOffer{Path: w.Path, Member: string(member), OfferId: offerID(member, offer), Value: orNull(value)})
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

// addOver takes note of a wait that has ended. With thousands of children some have always just
// finished, and must not keep their parent from being suspended.
func (s *suspension) addOver(w *pb.JobWait, result *journal.Entry) {
	if w.Group > 0 && len(w.Members) == 0 && (w.Settle || !result.Failure()) {
		s.started = append(s.started, w.Group)
	} else {
		s.more = true
	}
}

// park suspends the job, in one commit with the releases of the steps around its waits.
func (s *suspension) park(ctx context.Context, parking registry.Parking) error {
	var notes []journal.Write
	for _, r := range s.in.OnSuspend {
		release, err := s.releaseOf(r)
		if err != nil {
			return err
		}
		release.Suspended = !release.Unused
		notes = append(notes, journal.Write{Entry: release})
	}
	if len(notes) == 0 {
		return s.node.Park(ctx, s.completion(), parking)
	}
	err := jobs.DeclareEventTypes(ctx, s.node, &s.job)
	for len(notes) > 0 && err == nil {
		operations, appends, invalid := journal.Batch(s.job.ID, s.fence(), notes)
		if invalid != nil {
			return invalid
		}
		notes = notes[len(appends):]
		if len(notes) == 0 {
			operations = append(operations, operation.Park{Completion: s.completion(), Parking: parking})
		}
		_, err = s.node.Batch(ctx, operations)
	}
	return journal.Unbatched(err)
}
