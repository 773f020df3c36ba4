package workercmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// kindsOf lists a worker's kinds with their handler versions, such as "email, order (v2)".
func kindsOf(w *registry.Worker) string {
	if w.AllKinds {
		return "(all)"
	}
	versions := make(map[string][]string)
	for _, declared := range w.HandlerVersions {
		versions[declared.Kind] = append(versions[declared.Kind], fmt.Sprint("v", declared.Version))
	}
	for _, declared := range w.Workflows {
		if declared.AlsoPlain && versions[declared.Kind] == nil {
			versions[declared.Kind] = []string{"plain"}
		}
		versions[declared.Kind] = append(versions[declared.Kind], fmt.Sprintf("%s workflow v%d", declared.Language, declared.Version))
	}
	var kinds []string
	for _, kind := range w.Kinds {
		if declared := versions[kind]; declared != nil {
			kind += " (" + strings.Join(declared, ", ") + ")"
		}
		kinds = append(kinds, kind)
	}
	return strings.Join(kinds, ", ")
}

// upgradeLines names the workers that an upgrade has yet to reach or to start.
func upgradeLines(t *ui.Table, workers []registry.Worker) {
	var waiting, old []string
	for _, w := range workers {
		hasPlain := slices.ContainsFunc(w.Kinds, func(kind string) bool { return rules.HandlersFor(nil, w.Workflows, kind).Plain })
		if w.AwaitsFormat {
			waiting = append(waiting, w.Name)
		} else if w.Language == "" && w.LastPollMs != nil && hasPlain {
			old = append(old, w.Name)
		}
	}
	if len(waiting) > 0 {
		t.Line(ui.OneLine("no plain jobs until the storage format is raised (upgrade the nodes, then the format, then the workers): " + ui.List(waiting, uint64(len(waiting)), ui.MaxListed)))
	}
	if len(old) > 0 && slices.ContainsFunc(workers, func(w registry.Worker) bool { return w.Language != "" }) {
		t.Line(ui.OneLine("replaying plain jobs as 0.7.0 did: " + ui.List(old, uint64(len(old)), ui.MaxListed)))
	}
}

func (g *group) versionRows(t *ui.Table, counts []registry.HandlerVersionCount) {
	if len(counts) == 0 {
		return
	}
	t.Line("")
	t.Row("KIND", "HANDLER VERSION", "UNFINISHED", "UNSUCCESSFUL", "WORKERS")
	for _, c := range counts {
		version := fmt.Sprint(c.Version)
		if c.Workflow != "" {
			version += " (" + c.Workflow + " workflow)"
		}
		t.Row(ui.Shorten(c.Kind, ui.MaxNameBytes), version, ui.Number(c.Unfinished), ui.Number(c.Unsuccessful), ui.Number(c.Workers))
	}
	if len(counts) >= registry.MaxWorkCounts {
		t.Line("only the first kinds are shown: narrow the list with --kind")
	}
	for _, c := range counts {
		if c.NeedsNewerWorker {
			t.Line(fmt.Sprintf("%s: no worker %s for %s of version %d; list them: %s job list --kind %s --handler-version %d",
				ui.OneLine(ui.Shorten(c.Kind, ui.MaxNameBytes)), rules.MissingHandler(c, counts),
				ui.Count(int(c.Unfinished), "job"), c.Version, g.term.Program, rules.ShellWord(c.Kind), c.Version))
		}
	}
}
