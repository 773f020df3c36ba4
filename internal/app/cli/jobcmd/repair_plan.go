package jobcmd

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

// continueOne continues or restarts a job. The plan goes to stderr, so that stdout has only the record.
func (g *group) continueOne(ctx context.Context, s remote.Server, id string, how registry.Continuation) error {
	if g.term.Format != ui.FormatText {
		return g.printer.Record(s.ContinueProcess(ctx, id, how))
	}
	// A slow or failed preview must not prevent the repair.
	previewCtx, cancel := context.WithTimeout(ctx, g.conn.Timeout/4)
	defer cancel()
	preview, previewErr := s.PreviewContinue(previewCtx, id, how)
	record, err := s.ContinueProcess(ctx, id, how)
	switch {
	case err != nil:
		return err
	case previewErr != nil:
		g.term.Notice("cannot show the plan of this repair: %v", previewErr)
	default:
		for _, line := range planLines(preview.Plan, ui.MaxListed) {
			g.term.Remark(line)
		}
		if preview.Children > 0 {
			g.term.Remark("also continues its children " + ui.List(preview.ChildIDs, preview.Children, ui.MaxListed))
		}
	}
	return g.printer.Record(record, nil)
}

func (g *group) previewOne(ctx context.Context, s remote.Server, id string, how registry.Continuation) error {
	preview, err := s.PreviewContinue(ctx, id, how)
	return g.term.EmitResult(preview, err, func(t *ui.Table) {
		t.Row("dry run: " + id + " would " + previewText(preview, how.Restart))
		if preview.NotBeforeMs > 0 {
			t.Line("it would keep its delay, and be ready at " + ui.Time(preview.NotBeforeMs))
		} else {
			t.Line("it would be ready immediately")
		}
		for _, line := range planLines(preview.Plan, registry.MaxPreviewed) {
			t.Row(line)
		}
	})
}

func planLines(p *registry.ContinuePlan, maxNames int) []string {
	if p == nil {
		return nil
	}
	discarded := "discards nothing"
	if p.Discarded > 0 {
		discarded = "discards " + ui.Count(int(p.Discarded), "call")
		discarded += fmt.Sprintf(" (%d failed, %d succeeded", p.DiscardedFailures, p.DiscardedFinished)
		if open := p.Discarded - p.DiscardedFailures - p.DiscardedFinished; open > 0 {
			discarded += fmt.Sprintf(", %d open", open)
		}
		discarded += "): " + ui.List(p.DiscardedNames, p.Discarded, maxNames)
	}
	kept := "keeps " + ui.Count(int(p.Kept), "call") + ", and " + ui.Count(int(p.KeptFailures), "failure")
	if p.KeptFailures > 0 {
		kept += ": " + ui.List(p.KeptFailureNames, p.KeptFailures, maxNames)
	}
	keys := "keeps the idempotency keys"
	if p.NewKeys {
		keys = "gives each step that runs a new idempotency key"
	}
	lines := []string{discarded, kept, keys}
	var questions []string
	for _, q := range p.Questions {
		questions = append(questions, q.Name+" (approvers: "+cmp.Or(strings.Join(q.Approvers, ", "), "not restricted")+")")
	}
	if p.Reopened > 0 {
		lines = append(lines, "reopens "+ui.Count(int(p.Reopened), "question")+": "+ui.List(questions, p.Reopened, maxNames))
	}
	for _, hint := range p.Warnings {
		lines = append(lines, "note: "+hint)
	}
	return lines
}

// previewNames marks a list that the cluster may have cut.
func previewNames(names []string) string {
	text := strings.Join(names, ", ")
	if len(names) >= registry.MaxPreviewed {
		text += " and perhaps more"
	}
	return text
}

func previewText(p registry.ContinuePreview, restart bool) string {
	// Even then a continue need not start over: children and committed SQL steps have their own records.
	parts := []string{"keep no recorded step"}
	if len(p.Kept) > 0 {
		parts[0] = "keep " + previewNames(p.Kept)
	} else if restart {
		parts[0] = "start from the beginning"
	}
	if len(p.Forgotten) > 0 {
		parts = append(parts, "discard "+previewNames(p.Forgotten))
	}
	if p.Children > 0 {
		parts = append(parts, fmt.Sprintf("also continue %d of its children: %s", p.Children, ui.List(p.ChildIDs, p.Children, registry.MaxPreviewed)))
	}
	if len(p.Handled) > 0 {
		parts = append(parts, "keep the failure of "+previewNames(p.Handled)+", which it has handled (--from discards what it did afterwards)")
	}
	if p.HandledBy != "" {
		parts = append(parts, "but "+p.HandledBy+" has proceeded without it and may have done the work another way")
	}
	return strings.Join(parts, "; ")
}
