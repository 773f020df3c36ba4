package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/registry"
)

func (a *app) inspectCommand() *cobra.Command {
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
	require(cmd, "data-dir")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		a.begun = true
		folder, err := cluster.OpenFolder(dataDir)
		if err != nil {
			return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "--data-dir"}, "%v", err)
		}
		defer folder.Close()
		if err := a.emitLine(folder, func(t *table) { folderRows(t, folder) }); err != nil || entries == 0 {
			return err
		}
		from := folder.LastLogIndex + 1 - min(entries, folder.LastLogIndex)
		if folder.Lost != nil && folder.Lost.FirstIndex > 0 && !cmd.Flags().Changed("entries") {
			from = folder.Lost.FirstIndex
		}
		if a.output != outputJSON {
			return a.emit(nil, func(t *table) {
				t.line("")
				t.row("ENTRY", "TERM", "TIME", "CONTENT")
				for entry, err := range folder.Entries(from) {
					if err != nil {
						t.line(err.Error())
						return
					}
					t.row(number(entry.Index), number(entry.Term), atTime(entry.StampMs), entryText(&entry))
				}
			})
		}
		for entry, err := range folder.Entries(from) {
			if err == nil {
				err = a.emitLine(entry, nil)
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
	return cmd
}

func folderRows(t *table, f *cluster.Folder) {
	t.row("node", f.NodeID)
	t.row("instance", f.InstanceID)
	t.row("cluster id", f.ClusterID)
	t.row("term", number(f.Term))
	t.row("last term", number(f.LastTerm))
	t.row("last index", number(f.LastIndex))
	t.row("log", fmt.Sprintf("%d to %d", f.FirstLogIndex, f.LastLogIndex))
	if f.Lost != nil {
		t.row("lost entries", fmt.Sprintf("%d to %d, up to revision %d", f.Lost.FirstIndex, f.Lost.LastIndex, f.Lost.Revision))
	}
	t.line("")
	t.row("MEMBER", "ADDRESS", "VOTER")
	for _, m := range f.Members {
		t.row(m.ID, m.Addr, yesNo(m.Voter))
	}
	t.line("")
	t.row("SNAPSHOT", "ENTRY", "TERM", "REVISION", "TIME", "BYTES")
	for _, s := range f.Snapshots {
		if s.Error != "" {
			t.row(s.Name, number(s.Index), number(s.Term), "corrupt: "+s.Error)
			continue
		}
		t.row(s.Name, number(s.Index), number(s.Term), number(s.Revision), atTime(s.ClockMs), number(uint64(s.Bytes)))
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
