package cli

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

type recoverFlags struct {
	dataDir, backup, peers string
	fencingFloor           uint64
	resetClock, force, yes bool
}

func (a *app) recoverCommand() *cobra.Command {
	var f recoverFlags
	cmd := &cobra.Command{
		Use:   "recover --data-dir DIR --peers ID=HOST:PORT [--from-backup FILE]",
		Short: "Begin a new cluster with what is left of a lost one",
		Long: `For a cluster that has lost its majority for good, or everything. It makes a new
cluster of one node, which begins with what is in the data folder, or in a backup. If
most nodes of the old cluster can still be started with their folders, start them
instead: then nothing is lost.

Stop all nodes of the old cluster first. If several folders are left, compare them with
"holdfast inspect", and take the one with the greatest last term, then last index.

It shows what it found, and asks. Then start the node as always, and let others in with
"holdfast cluster add", with empty folders. No owner keeps a lease, and every new fencing
token is greater than all before. Nothing is deleted: what was in the folder is moved to
DIR/before-1. If the command is interrupted, run it again. Given by root, it writes as the
owner of the folder, so that the service can read the files.`,
		Example: "  holdfast recover --data-dir /var/lib/holdfast/n1 --peers n1=10.0.0.1:7400\n" +
			"  holdfast recover --data-dir /var/lib/holdfast/n1 --peers n1=10.0.0.1:7400 --from-backup /backup/holdfast.hfs --yes",
		Args: cobra.NoArgs,
	}
	flags := cmd.Flags()
	flags.StringVar(&f.dataDir, "data-dir", "", "the data `folder` of the node")
	flags.StringVar(&f.peers, "peers", "", "the `node`, and where others reach it, as id=host:port")
	flags.StringVar(&f.backup, "from-backup", "", "begin with this `file`, or the newest in a folder of backup save --keep; the data folder must be empty")
	flags.Uint64Var(&f.fencingFloor, "fencing-floor", 0, "begin fencing tokens above this `token`, if somebody has seen a greater one")
	flags.BoolVar(&f.resetClock, "reset-clock", false, "the old cluster's clock was ahead: take that of this machine")
	flags.BoolVar(&f.force, "force", false, "go on although another node of the old cluster answers")
	flags.BoolVar(&f.yes, "yes", false, "do not ask")
	require(cmd, "data-dir", "peers")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		peers, err := node.ParsePeers(f.peers)
		switch {
		case err != nil:
			return badFlag("--peers", err)
		case len(peers) != 1:
			return wrongUsage("--peers", "--peers must name one node, as n1=10.0.0.1:7400: the others are let in by `holdfast cluster add`")
		case !f.yes && !a.interactive():
			return wrongUsage("--yes", "there is nobody to be asked, since stdin is no terminal: give --yes to go on without a question")
		}
		a.begun = true
		log, err := a.nodeLog(slog.LevelWarn)
		if err != nil {
			return err
		}
		return a.recover(cmd.Context(), &f, peers[0], log.Logger())
	}
	return cmd
}

type recovered struct {
	ClusterID string `json:"cluster_id"`
	// OldFiles is the folder with the files that were there before.
	OldFiles string `json:"old_files,omitempty"`
	// VoidTokens are those of the old cluster that the new one does not accept. Tokens that
	// programs made for sessions are left out.
	VoidTokens []registry.Token `json:"void_tokens,omitempty"`
}

func (a *app) recover(ctx context.Context, f *recoverFlags, to node.Peer, log *slog.Logger) error {
	refuse := func(err error) error {
		return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "--data-dir"}, "%v", err)
	}
	var kept string
	var unfinished bool
	err := asOwner(f.dataDir, func() (err error) {
		kept, unfinished, err = cluster.FinishBeginning(f.dataDir)
		return err
	})
	if err != nil {
		return refuse(err)
	}
	if unfinished {
		folder, err := cluster.OpenFolder(f.dataDir)
		if err != nil {
			return refuse(err)
		}
		return a.emitRecovered(recovered{ClusterID: folder.ClusterID, OldFiles: kept}, folder.NodeID, folder.Close())
	}
	var old *cluster.OldState
	if f.backup != "" {
		var backup string
		if backup, err = newestBackup(f.backup); err == nil {
			old, err = cluster.ReadBackup(f.dataDir, backup)
		}
	} else {
		err = asOwner(f.dataDir, func() (err error) {
			old, err = cluster.ReadFolder(f.dataDir, log)
			return err
		})
	}
	if err != nil {
		return refuse(err)
	}
	defer old.Close()
	if !f.force {
		if err := a.checkOthersGone(ctx, old.Source); err != nil {
			return err
		}
	}
	if !f.yes {
		agreed, err := a.ask(ctx, oldStateText(old)+"Type yes to begin a new cluster with this: ")
		if err != nil {
			return err
		}
		if !agreed {
			return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "--yes"}, "nothing was changed, because the answer was not yes")
		}
	}
	var void []registry.Token
	if f.backup != "" {
		void = slices.DeleteFunc(old.Tokens(), func(t registry.Token) bool { return t.Role == registry.RoleSession || t.MadeWith != "" })
	}
	next := cluster.NewCluster{Node: to, FencingFloor: f.fencingFloor, ResetClock: f.resetClock}
	var clusterID string
	err = asOwner(f.dataDir, func() (err error) {
		clusterID, kept, err = old.Begin(next, cluster.SystemClock())
		return err
	})
	if err != nil {
		return refuse(err)
	}
	return a.emitRecovered(recovered{clusterID, kept, void}, to.ID, nil)
}

func (a *app) emitRecovered(r recovered, nodeID string, err error) error {
	if err != nil {
		return err
	}
	return a.emit(r, func(t *table) {
		t.row("cluster id", r.ClusterID)
		t.fact("old files", r.OldFiles)
		t.row("next", "start "+nodeID+" as always, then let others in: holdfast cluster add")
		if len(r.VoidTokens) == 0 {
			return
		}
		t.line("")
		t.line("No token of the old cluster is valid. Once " + nodeID + " runs, make these anew with an operator's certificate, and give them to their programs:")
		for _, token := range r.VoidTokens {
			command := fmt.Sprintf("  holdfast token create --name %s --role %s", rules.ShellWord(oneLine(token.Name)), token.Role)
			if len(token.Kinds) > 0 {
				command += " --kinds " + rules.ShellWord(oneLine(strings.Join(token.Kinds, ",")))
			}
			t.line(command)
		}
	})
}

// newestBackup returns a file as it is, and of a folder the newest backup.
func newestBackup(path string) (string, error) {
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		return path, err
	}
	files, err := backupsIn(path)
	if err == nil && len(files) == 0 {
		err = fmt.Errorf("the folder %s has no backup with a name such as %s: name the file", path, backupName)
	}
	if err != nil {
		return "", err
	}
	return files[len(files)-1], nil
}

// checkOthersGone returns an error if another member of the old cluster
// answers. The cluster may still work, or that node may have more data.
func (a *app) checkOthersGone(ctx context.Context, folder *cluster.Folder) error {
	if folder == nil {
		return nil // a backup does not have the addresses of its nodes
	}
	const patience = time.Second
	ctx, cancel := context.WithTimeout(ctx, 5*patience)
	defer cancel()
	for _, m := range folder.Members {
		if m.ID == folder.NodeID {
			continue
		}
		s, err := a.dial([]string{m.Addr}, patience, client.WithoutSessions())
		if err != nil {
			continue
		}
		asking, cancel := context.WithTimeout(ctx, patience)
		status, err := s.ClusterStatus(asking)
		cancel()
		_ = s.Close()
		if err == nil && status.ClusterID == folder.ClusterID {
			return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "--force"},
				"%s of this cluster still runs at %s: nothing was changed. If most nodes can run, start them, and nothing is lost. Otherwise stop it, and compare its folder by `holdfast inspect`", m.ID, m.Addr)
		}
	}
	return nil
}

// oldStateText describes what the new cluster will start with.
func oldStateText(old *cluster.OldState) string {
	text := ""
	if f := old.Source; f != nil {
		text = fmt.Sprintf("The folder of %s, up to log entry %d of term %d.\n", f.NodeID, f.LastIndex, f.LastTerm)
	}
	text += fmt.Sprintf("Cluster %s at revision %d, %s: %s, %d of them running.\n",
		old.ClusterID, old.Revision, atTime(old.ClockMs), counted(old.Processes, "process"), old.Running)
	if old.Source != nil {
		return text + "What only the lost nodes have is missing. The last entries may be writes that were never acknowledged.\n"
	}
	return text + "What came after the backup is missing.\n"
}
