package workercmd

import (
	"fmt"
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
