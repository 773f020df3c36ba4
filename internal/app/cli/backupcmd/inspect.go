package backupcmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

func Inspect(term *ui.Terminal, conn *remote.Connector, env *cmdline.Environment) *cobra.Command {
	g := &group{term, conn, env}
	var dataDir string
	var entries uint64
	cmd := &cobra.Command{
		Use:   "inspect --data-dir DIR",
		Short: "Inspect the data directory of a stopped node",
		Long: `Shows the node ID, members, term, snapshots and last log entries in a data directory. It
is read-only and contacts no other node. The node itself must be stopped.

To choose among the directories of several lost nodes, compare "last term", then "last
index": the highest has every acknowledged write that any of them has.

For a directory that a node has set aside, such as DIR/before-1, it shows the entries
that the cluster has lost.

With --output json the summary is one line, followed by one line per log entry with its
full commands. These include lease tokens and payloads.`,
		Example: "  holdfast inspect --data-dir /var/lib/holdfast/n1\n  holdfast inspect --data-dir /var/lib/holdfast/n1 --entries 1000 --output json",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().StringVar(&dataDir, "data-dir", "", "data `directory` of the node")
	cmd.Flags().Uint64Var(&entries, "entries", 10, "number of most recent log `entries` to show")
	cmdline.Require(cmd, "data-dir")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		folder, err := cluster.OpenFolder(dataDir)
		if err != nil {
			return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "--data-dir"}, "%v", err)
		}
		defer folder.Close()
		if err := g.term.EmitLine(folder, func(t *ui.Table) { folderRows(t, folder) }); err != nil || entries == 0 {
			return err
		}
		from := folder.LastLogIndex + 1 - min(entries, folder.LastLogIndex)
		if folder.Lost != nil && folder.Lost.FirstIndex > 0 && !cmd.Flags().Changed("entries") {
			from = folder.Lost.FirstIndex
		}
		if g.term.Format != ui.FormatJSON {
			return g.term.Emit(nil, func(t *ui.Table) {
				t.Line("")
				t.Row("ENTRY", "TERM", "TIME", "CONTENT")
				for entry, err := range folder.Entries(from) {
					if err != nil {
						t.Line(err.Error())
						return
					}
					t.Row(ui.Number(entry.Index), ui.Number(entry.Term), ui.Time(entry.StampMs), entryText(&entry))
				}
			})
		}
		for entry, err := range folder.Entries(from) {
			if err == nil {
				err = g.term.EmitLine(entry, nil)
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
	return cmd
}

func folderRows(t *ui.Table, f *cluster.Folder) {
	t.Row("node", f.NodeID)
	t.Row("instance", f.InstanceID)
	t.Row("cluster id", f.ClusterID)
	t.Row("term", ui.Number(f.Term))
	t.Row("last term", ui.Number(f.LastTerm))
	t.Row("last index", ui.Number(f.LastIndex))
	t.Row("log", fmt.Sprintf("%d to %d", f.FirstLogIndex, f.LastLogIndex))
	if f.Lost != nil {
		t.Row("lost entries", fmt.Sprintf("%d to %d, up to revision %d", f.Lost.FirstIndex, f.Lost.LastIndex, f.Lost.Revision))
	}
	t.Line("")
	t.Row("MEMBER", "ADDRESS", "VOTER")
	for _, m := range f.Members {
		t.Row(m.ID, m.Addr, ui.YesNo(m.Voter))
	}
	t.Line("")
	t.Row("SNAPSHOT", "ENTRY", "TERM", "REVISION", "TIME", "BYTES")
	for _, s := range f.Snapshots {
		if s.Error != "" {
			t.Row(s.Name, ui.Number(s.Index), ui.Number(s.Term), "corrupt: "+s.Error)
			continue
		}
		t.Row(s.Name, ui.Number(s.Index), ui.Number(s.Term), ui.Number(s.Revision), ui.Time(s.ClockMs), ui.Number(uint64(s.Bytes)))
	}
}

func entryText(e *cluster.FolderEntry) string {
	switch {
	case e.Error != "":
		return "corrupt: " + e.Error
	case e.Members != nil:
		text := "members:"
		for _, m := range e.Members {
			text += " " + m.ID
		}
		return text
	case len(e.Commands) > 0:
		return e.Names()
	default:
		return e.Type
	}
}
