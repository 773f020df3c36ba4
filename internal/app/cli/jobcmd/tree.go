package jobcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobtext"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// maxTreeSize is how many processes "tree" reads.
const maxTreeSize = 50_000

func (g *group) jobTree(n cmdline.Subject) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "tree ID",
		Short: "Show a {job} with its descendants",
		Long: `Prints a {job} and the {jobs} below it, counts them by state, and follows the recorded causes
down to the failure that stopped it. Children made with CausedBy are included. Detached children
and copies from "retry" are shown, but have trees of their own and are not counted.
TREE USAGE is what the steps of a {job} and of its attached descendants have been charged.

In a large tree, failed and unfinished {jobs} are shown first, and the others are counted. The
command reads at most 50,000 {jobs}, and does not see a snapshot of a tree that is changing.`,
		Example: "  holdfast {job} tree research-7\n  holdfast {job} tree research-7 --limit 0 --output json",
		Args:    n.OneID(),
	}
	limit := cmd.Flags().Int("limit", 50, n.Expand("maximum `number` of {jobs} to show; 0 shows all"))
	cmd.RunE = g.conn.Walks(func(ctx context.Context, s remote.Server, args []string) error {
		if *limit < 0 {
			return cmdline.Usagef("--limit", "--limit must not be negative")
		}
		record, err := s.GetProcess(ctx, args[0])
		if err != nil {
			return err
		}
		view, err := readTree(ctx, s, &record, cmp.Or(*limit, maxTreeSize), maxTreeSize)
		return g.term.EmitResult(view, err, func(t *ui.Table) { g.treeRows(t, n, &record, view) })
	})
	return cmd
}

// treeView is the output of "tree".
type treeView struct {
	// Processes has those that are shown, each before its descendants.
	Processes []*treeNode `json:"processes"`
	// Descendants also counts those that are not shown. It is a lower bound unless Complete is set.
	Descendants jobtext.StateCounts `json:"descendants"`
	Complete    bool                `json:"complete"`
	// Failure leads from the root down to the failure that stopped it.
	Failure []failureLink `json:"failure,omitempty"`
}

// readTree reads up to maxRead processes, and chooses up to maxShown of them.
func readTree(ctx context.Context, s remote.Server, record *registry.ProcessRecord, maxShown, maxRead int) (*treeView, error) {
	root := newTreeNode(record, nil)
	root.ParentID = jobtext.CauseID(record)
	nodes, complete, err := walkTree(ctx, s, root, maxRead, func(_ context.Context, n *treeNode) (bool, error) { return n.inTree(), nil })
	if err != nil {
		return nil, err
	}
	view := &treeView{Descendants: jobtext.StateCounts{}, Complete: complete}
	if view.Failure, err = traceFailure(ctx, s, *record); err != nil {
		return nil, err
	}
	shown := chooseShown(nodes, view.Failure, maxShown)
	// holder is the nearest ancestor that is shown.
	holder := make(map[*treeNode]*treeNode)
	for _, n := range nodes[1:] {
		if n.inTree() {
			view.Descendants[n.State]++
		}
		if !shown[n] {
			above := cmp.Or(holder[n.parent], n.parent)
			holder[n] = above
			if above.Omitted == nil {
				above.Omitted = jobtext.StateCounts{}
			}
			above.Omitted[n.State]++
		}
	}
	var add func(*treeNode)
	add = func(n *treeNode) {
		view.Processes = append(view.Processes, n)
		n.children = slices.DeleteFunc(n.children, func(child *treeNode) bool { return !shown[child] })
		for _, child := range n.children {
			add(child)
		}
	}
	add(root)
	return view, nil
}

// chooseShown sorts the children of each process by urgency, and picks the path to the failure and
// the processes that are the fewest steps down or sideways from it. So neither a wide level nor a
// deep branch takes all the rows. nodes has parents before their children.
func chooseShown(nodes []*treeNode, failure []failureLink, limit int) map[*treeNode]bool {
	onPath := make(map[string]bool)
	for _, link := range failure {
		onPath[link.ID] = true
	}
	urgency := func(n *treeNode) int {
		if onPath[n.ID] {
			return -1
		}
		return slices.Index(jobtext.StatesByUrgency, n.State)
	}
	distance := make(map[*treeNode]int)
	for _, n := range nodes {
		slices.SortStableFunc(n.children, func(a, b *treeNode) int {
			return cmp.Or(cmp.Compare(urgency(a), urgency(b)), cmp.Compare(a.life, b.life))
		})
		for rank, child := range n.children {
			distance[child] = distance[n]
			if !onPath[child.ID] {
				distance[child] += rank + 1
			}
		}
	}
	nearest := slices.SortedStableFunc(slices.Values(nodes), func(a, b *treeNode) int { return cmp.Compare(distance[a], distance[b]) })
	shown := make(map[*treeNode]bool)
	for _, n := range nearest[:min(limit, len(nearest))] {
		shown[n] = true
	}
	return shown
}

func (g *group) treeRows(t *ui.Table, n cmdline.Subject, record *registry.ProcessRecord, view *treeView) {
	showUsage := slices.ContainsFunc(view.Processes, func(node *treeNode) bool { return node.Usage != nil })
	row := func(usage, detail string, cells ...string) {
		if showUsage {
			cells = append(cells, cmp.Or(usage, "-"))
		}
		t.Row(append(cells, cmp.Or(detail, "-"))...)
	}
	row("TREE USAGE", "DETAIL", "NAME", "ID", "KIND", "STATUS")
	omitted := false
	var rows func(node *treeNode, branch, indent string)
	rows = func(node *treeNode, branch, indent string) {
		name := ui.Shorten(cmp.Or(node.Name, node.ID), ui.MaxNameBytes)
		if !node.inTree() {
			name += " (" + string(node.Link) + ")"
		}
		usage := cmp.Or(node.Usage, new(registry.Usage))
		row(rules.DescribeAmounts(usage.Tree), node.detail, branch+name, node.ID, node.Kind, node.status)
		for i, child := range node.children {
			branch, below := "├─ ", "│  "
			if i == len(node.children)-1 && node.Omitted == nil {
				branch, below = "└─ ", "   "
			}
			if child.Depth >= registry.MaxTreeDepth { // only a chain of CausedBy is deeper
				below = ""
			}
			rows(child, indent+branch, indent+below)
		}
		if node.Omitted != nil {
			omitted = true
			row("", node.Omitted.String(), fmt.Sprintf("%s└─ … %d more", indent, node.Omitted.Total()), "-", "-", "-")
		}
	}
	rows(view.Processes[0], "", "")
	t.Line("")
	jobtext.ParentRow(t, record)
	if view.Complete {
		t.Row("descendants", cmp.Or(view.Descendants.String(), "none"))
	} else {
		t.Row("descendants", "at least "+view.Descendants.String()+"; the tree is too large to read in full")
		t.Fact("attached in all", jobtext.CountsOf(record.Descendants).String())
	}
	g.printer.BudgetRows(t, record)
	failureRows(t, view.Failure)
	if omitted {
		t.Row("to see more", fmt.Sprintf("%s %s tree --limit 0 %s", g.term.Program, n.Name, rules.ShellOperand(record.ID)))
	}
}
