package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// rowOf gives all lives of a worker one row: "worker1" for "worker1.7".
func rowOf(worker string) string {
	row, _, _ := strings.Cut(worker, ".")
	return row
}

// byRow sorts spans by their rows, and leaves out the latest of a long run.
func byRow(spans []span) []span {
	spans = spans[:min(len(spans), maxLeases)]
	slices.SortStableFunc(spans, func(a, b span) int { return cmp.Compare(a.Row, b.Row) })
	return spans
}

// workerSpans shows each life of a worker, with its pause or its kill.
func workerSpans(h *history.History) (spans []span) {
	for _, l := range h.Lives {
		add := func(class, text string, fromNs, toNs int64) {
			spans = append(spans, span{Row: rowOf(l.Worker), Label: l.Worker + text, Class: class, FromMs: ms(fromNs), ToMs: ms(toNs)})
		}
		add("life", fmt.Sprint(", release ", l.Release), l.BeganNs, l.EndNs)
		switch {
		case l.Error != "":
			add("fault", " exited unexpectedly", l.EndNs, l.EndNs)
		case l.PausedNs > 0:
			add("paused", " is paused", l.PausedNs, l.ResumedNs)
		case l.Lost:
			add("fault", " is killed", l.StopNs, l.EndNs)
		}
	}
	return byRow(spans)
}

// attemptSpans shows the attempts at jobs, in the colours of the outcomes of operations.
func attemptSpans(h *history.History) (spans []span) {
	for _, a := range h.Attempts {
		class := history.Refused
		switch a.Return {
		case history.Completed:
			class = history.OK
		case history.Failed, history.Final, "":
			class = history.Unknown
		}
		spans = append(spans, span{
			Row: rowOf(a.Worker) + " jobs", Class: string(class), FromMs: ms(a.BeganNs), ToMs: ms(max(a.BeganNs, a.HeldNs, a.ReturnNs)),
			Label: fmt.Sprintf("%s, attempt %d by %s, fencing token %d: %s %s", a.Job, a.Number, a.Worker, a.Token, cmp.Or(a.Return, "lost with its worker"), a.Code),
		})
	}
	return byRow(spans)
}

// holdSpans shows for how long the handles of workers trusted their leases.
func holdSpans(h *history.History) (spans []span) {
	for _, hold := range h.Holds {
		spans = append(spans, span{
			Row: hold.Process, Label: fmt.Sprintf("%s, fencing token %d", hold.Worker, hold.Token),
			FromMs: ms(hold.BeganNs), ToMs: ms(max(hold.BeganNs, hold.HeldNs)),
		})
	}
	return byRow(spans)
}

// claimSpans shows the leases that claim-next gave, from the answer to the next claim-next of the
// client or the end of the ttl. Rows are clients: a row for each job would make hundreds.
func claimSpans(h *history.History) (spans []span) {
	held := make(map[string][]int)
	for _, o := range h.Ops {
		claim, ok := o.Call.(model.ClaimNext)
		if !ok {
			continue
		}
		for _, i := range held[o.Client] {
			spans[i].ToMs = min(spans[i].ToMs, ms(o.InvokeNs))
		}
		held[o.Client] = nil
		for _, c := range o.Answer.Claims {
			held[o.Client] = append(held[o.Client], len(spans))
			spans = append(spans, span{Row: o.Client, Label: c.Lease.ProcessID + ": " + label(&c.Lease), FromMs: ms(o.ReturnNs), ToMs: ms(o.ReturnNs) + float64(claim.TTLMs)})
		}
	}
	return byRow(spans)
}
