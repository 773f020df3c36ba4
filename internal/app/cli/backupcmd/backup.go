// Package backupcmd has the commands for stored data: backup, recover, inspect and value-store.
package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

type group struct {
	term *ui.Terminal
	conn *remote.Connector
	env  *cmdline.Environment
}

// maxBackupTime is generous, because the time that a backup takes grows with the state.
const maxBackupTime = 24 * time.Hour

func Backup(term *ui.Terminal, conn *remote.Connector, env *cmdline.Environment) *cobra.Command {
	g := &group{term, conn, env}
	return cmdline.Noun("backup", "Save and inspect backups of the cluster state",
		"A backup is a single file that holds the whole state at one revision. To restore it\ninto a new cluster, see \"holdfast recover --help\".",
		"  holdfast backup save /backup/holdfast.hfs\n  holdfast backup inspect /backup/holdfast.hfs",
		g.backupSave(), g.backupInspect())
}

type backupReport struct {
	File         string `json:"file,omitempty"`
	Bytes        int64  `json:"bytes"`
	ClusterID    string `json:"cluster_id"`
	Revision     uint64 `json:"revision"`
	FencingToken uint64 `json:"fencing_token"`
	ClockMs      uint64 `json:"clock_ms"`
	Processes    uint64 `json:"processes"`
	Events       uint64 `json:"events"`
	Grants       uint64 `json:"grants"`
	// LargeValues and LargeValueBytes count what the state refers to, and IncludedValues those in the file.
	LargeValues     uint64 `json:"large_values,omitempty"`
	LargeValueBytes uint64 `json:"large_value_bytes,omitempty"`
	IncludedValues  uint64 `json:"included_values,omitempty"`
	Format          uint32 `json:"format"`
	FormatVersion   string `json:"format_version,omitempty"`
}

func newBackupReport(file string, bytes int64, s fsm.Summary) backupReport {
	return backupReport{
		File: file, Bytes: bytes, ClusterID: s.ClusterID, Revision: s.Revision, FencingToken: s.Fencing, ClockMs: s.ClockMs,
		Processes: s.Processes, Events: s.Events, Grants: s.Grants, Format: s.Format, FormatVersion: s.FormatVersion,
		LargeValues: s.Values, LargeValueBytes: s.ValueBytes, IncludedValues: s.IncludedValues,
	}
}

func (r *backupReport) rows(t *ui.Table) {
	t.Fact("file", r.File)
	t.Row("bytes", ui.Number(uint64(r.Bytes)))
	t.Row("cluster id", r.ClusterID)
	t.Row("revision", ui.Number(r.Revision))
	t.Row("fencing token", ui.Number(r.FencingToken))
	t.Row("time", ui.Time(r.ClockMs))
	t.Row("processes", ui.Number(r.Processes))
	t.Row("events", ui.Number(r.Events))
	t.Row("grants", ui.Number(r.Grants))
	t.Fact("large values", r.valuesText())
}

// valuesText describes the large values that the backup refers to, or returns "".
func (r *backupReport) valuesText() string {
	switch {
	case r.LargeValues == 0:
		return ""
	case r.IncludedValues == 0:
		return fmt.Sprintf("%d (%d bytes), not included: back up the value store separately", r.LargeValues, r.LargeValueBytes)
	}
	return fmt.Sprintf("%d (%d bytes), %d included", r.LargeValues, r.LargeValueBytes, r.IncludedValues)
}

// incompleteSuffix keeps a backup that lacks large values from replacing one that has them.
const incompleteSuffix = ".incomplete"

// errIncomplete wraps the node's error about such a backup.
var errIncomplete = errors.New("the state was saved, and can be restored")

func (g *group) backupSave() *cobra.Command {
	var keep uint
	cmd := &cobra.Command{
		Use:   "save FILE",
		Short: "Save a backup of the cluster state",
		Long: `Saves a consistent snapshot that includes every write acknowledged before the command
started. Any node can serve it, and no node is blocked meanwhile.

The backup is verified as it is written, and renamed into place only when it is
complete, so a failure leaves an existing file untouched. If FILE is -, the backup goes
to stdout and is complete only if the exit code is 0.

With --keep, FILE is a directory. The backup gets a timestamped name in it, and the
oldest backups beyond that number are then deleted. If the cluster has started empty in
place of another, the last backup of that other cluster stays until you delete it,
or until a recovered cluster saves its backups there.

A backup contains lease tokens and payloads: restrict access to it. It includes the inputs and
results over 1 MiB only if the node keeps them in its data directory. If the nodes have a
--value-store, back that up too. A backup that should include a value, but lacks it, is
saved as FILE.incomplete, and the exit code is 1.`,
		Example: "  holdfast backup save /backup/holdfast.hfs\n  holdfast backup save -\n  holdfast backup save /backup --keep 24",
		Args:    cmdline.One("file"),
	}
	cmd.Flags().UintVar(&keep, "keep", 0, "save into a directory, and retain this `number` of backups in it")
	cmd.RunE = g.conn.CallsWithin(maxBackupTime, func(ctx context.Context, s remote.Server, args []string) error {
		if args[0] == "-" {
			summary, bytes, err := g.receiveBackup(ctx, s, g.term.Stdout)
			if err != nil {
				return err
			}
			report := newBackupReport("", bytes, summary)
			fmt.Fprintf(g.term.Stderr, "saved %s at revision %d, %d bytes\n", ui.Count(int(report.Processes), "process"), report.Revision, report.Bytes)
			if text := report.valuesText(); text != "" {
				fmt.Fprintln(g.term.Stderr, "large values:", text)
			}
			return nil
		}
		file := args[0]
		switch info, err := os.Stat(file); {
		case keep > 0 && err != nil:
			return fmt.Errorf("--keep needs an existing directory: %w", err)
		case keep > 0:
			file = filepath.Join(args[0], time.Now().UTC().Format(backupName))
		case err == nil && info.IsDir():
			return cmdline.Usagef("file", "%s is a directory: add --keep NUMBER, or name a file in it", file)
		}
		var summary fsm.Summary
		var bytes int64
		var incomplete error
		if err := cluster.WriteFileWithSuffix(file, func(file io.Writer) (suffix string, err error) {
			summary, bytes, err = g.receiveBackup(ctx, s, file)
			if errors.Is(err, errIncomplete) {
				incomplete = err
				return incompleteSuffix, nil
			}
			return "", err
		}); err != nil {
			return err
		}
		if incomplete != nil {
			return fmt.Errorf("%s%s: %w", file, incompleteSuffix, incomplete)
		}
		if keep > 0 {
			lost, err := rotate(file, &summary, int(min(keep, maxKept)))
			for _, retained := range lost {
				g.term.Warn("the last backup of an earlier cluster is retained, as %s: restore it if this cluster has replaced a lost one, and otherwise delete that cluster's backups", retained)
			}
			if err != nil {
				return fmt.Errorf("the backup was saved, but removing older backups failed: %w", err)
			}
		}
		report := newBackupReport(file, bytes, summary)
		return g.term.Emit(report, report.rows)
	})
	return cmd
}

// receiveBackup writes a backup and checks it at the same time.
func (g *group) receiveBackup(ctx context.Context, s remote.Server, to io.Writer) (summary fsm.Summary, bytes int64, err error) {
	read, check := io.Pipe()
	checked := make(chan error, 1)
	go func() {
		var err error
		summary, err = fsm.SummarizeSnapshot(read)
		read.CloseWithError(err)
		checked <- err
	}()
	progress := g.term.NewProgress()
	options := registry.OptionsFrom(ctx)
	options.BackupFormat = fsm.NewestFormat
	err = s.SaveBackup(registry.WithOptions(ctx, options), func(part registry.BackupPart) error {
		if _, err := to.Write(part.Data); err != nil {
			return fmt.Errorf("write the backup: %w", err)
		}
		bytes += int64(len(part.Data))
		progress.Show("%d of %d processes, %d KiB", part.Processes, part.AllProcesses, bytes>>10)
		_, err := check.Write(part.Data)
		return err
	})
	progress.End()
	check.Close()
	switch corrupt := <-checked; {
	case err == nil && corrupt != nil:
		err = fmt.Errorf("the received backup is corrupt, try again: %w", corrupt)
	case registry.CodeOf(err) == registry.CodeCorrupt && corrupt == nil:
		err = fmt.Errorf("%w, but %v", errIncomplete, err)
	}
	return summary, bytes, err
}

func (g *group) backupInspect() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "inspect FILE",
		Short: "Verify a backup and summarize its contents",
		Long: `Reads the whole backup, verifies its checksum, and shows its cluster and revision. It
does not contact a node. The exit code is 1 if the file is corrupt or is not a backup.
If FILE is -, it reads stdin.`,
		Example: "  holdfast backup inspect /backup/holdfast.hfs\n  holdfast backup inspect /backup/holdfast.hfs --output json",
		Args:    cmdline.One("file"),
	}
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		source, name := g.term.Stdin, ""
		if args[0] != "-" {
			file, err := os.Open(args[0])
			if err != nil {
				return err
			}
			defer file.Close()
			source, name = file, args[0]
		}
		unread := &io.LimitedReader{R: source, N: math.MaxInt64} // only to count the bytes
		summary, err := fsm.SummarizeSnapshot(unread)
		if err != nil {
			return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "file"}, "%s is not a complete backup, use another one: %v", args[0], err)
		}
		report := newBackupReport(name, math.MaxInt64-unread.N, summary)
		return g.term.Emit(report, report.rows)
	}
	return cmd
}
