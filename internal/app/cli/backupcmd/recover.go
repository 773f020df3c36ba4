package backupcmd

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/fileowner"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/app/config"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/app/values"
	"github.com/holdfast-registry/holdfast/internal/app/valuestore"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

type recoverFlags struct {
	dataDir, backup, peers string
	valueStore             string
	fencingFloor           uint64
	resetClock, force, yes bool
	// version is that of this program.
	version string
}

func Recover(term *ui.Terminal, conn *remote.Connector, env *cmdline.Environment, version string) *cobra.Command {
	g := &group{term, conn, env}
	f := recoverFlags{version: version}
	cmd := &cobra.Command{
		Use:   "recover --data-dir DIR --peers ID=HOST:PORT [--from-backup FILE]",
		Short: "Recover from quorum loss, or restore a backup (disaster recovery)",
		Long: `Disaster recovery for a cluster that has permanently lost its quorum, or all of its nodes.
It creates a new single-node cluster from a data directory or a backup. If a majority of
the old nodes can still be started with their data, start them instead: that loses nothing.

Stop all nodes of the old cluster first. If several data directories survive, compare them
with "holdfast inspect" and use the one with the highest last term, then last index.
The command fails if an old member's address, or one in --addrs or HOLDFAST_ADDRS, accepts
connections, unless a node of another cluster responds there. It cannot detect a member that
is cut off. A backup has no addresses, so a restore checks only those that you give.

The command shows what it found and asks for confirmation. Afterwards, start the node as
usual, and add others with empty data directories using "holdfast cluster add". No lease
can be renewed, and every new fencing token is higher than all earlier ones. No lock is
granted for 30 s, and none that was held until its TTL has passed.

Jobs that ran after the last surviving write would run again, even at-most-once steps. So no
job is dispatched, old or new, until "holdfast job release --held" releases it, or
"holdfast limit resume holdfast:hold" lifts the hold. First end the jobs that have already
run, with "holdfast job cancel --force", which starts no cleanup. The command lists the
unfinished jobs, most recently active first, and the schedules whose runs will be backfilled.

The large values that a backup includes are written to --value-store. The command lists
any that are then missing, and proceeds without them: a job that needs one fails with
value_lost.

Nothing is deleted: the old contents move to DIR/before-1. If the command is interrupted,
run it again. Run as root, it writes as the owner of the directory, so that the service can
read the files.`,
		Example: "  holdfast recover --data-dir /var/lib/holdfast/n1 --peers n1=10.0.0.1:7400\n" +
			"  holdfast recover --data-dir /var/lib/holdfast/n1 --peers n1=10.0.0.1:7400 --from-backup /backup/holdfast.hfs --yes",
		Args: cobra.NoArgs,
	}
	flags := cmd.Flags()
	flags.StringVar(&f.dataDir, "data-dir", "", "data `directory` of the node")
	flags.StringVar(&f.peers, "peers", "", "this `node` and its advertised address, as id=host:port")
	flags.StringVar(&f.backup, "from-backup", "", "restore this backup `file`, or the newest in a \"backup save --keep\" directory; the data directory must be empty")
	flags.StringVar(&f.valueStore, "value-store", "", "`location` of the large values, to restore those of a backup and check that none is missing (default DIR/values)")
	config.FromEnv(flags, "value-store")
	flags.Uint64Var(&f.fencingFloor, "fencing-floor", 0, "issue fencing tokens above this `token`, if a client or an external store has seen a higher one")
	flags.BoolVar(&f.resetClock, "reset-clock", false, "use this machine's time, if the old cluster's clock was ahead")
	flags.Bool("hold", false, "has no effect, because all jobs are always held")
	flags.BoolVar(&f.force, "force", false, "proceed even if another node of the old cluster is or may be running")
	flags.BoolVar(&f.yes, "yes", false, "do not ask for confirmation")
	cmdline.Require(cmd, "data-dir", "peers")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		peers, err := node.ParsePeers(f.peers)
		switch {
		case err != nil:
			return cmdline.BadFlag("--peers", err)
		case len(peers) != 1:
			return cmdline.Usagef("--peers", "--peers must name exactly one node, such as n1=10.0.0.1:7400: add the others later with `holdfast cluster add`")
		case !f.yes && !g.term.Interactive():
			return ui.CannotConfirm("proceed")
		}
		var store valuestore.Store
		if f.valueStore == "" {
			store, err = valuestore.Open(values.DefaultLocation(f.dataDir))
			if err != nil {
				return cmdline.Usagef("", "%v", err)
			}
		} else {
			store, err = config.OpenValueStore("--value-store", f.valueStore)
		}
		if err != nil {
			return g.env.Blame(err)
		}
		return g.recover(cmd.Context(), &f, peers[0], store, g.term.Log(slog.LevelWarn).Logger())
	}
	return cmd
}

type recovered struct {
	ClusterID string `json:"cluster_id"`
	// Backup is the file that was restored, if any.
	Backup string `json:"backup,omitempty"`
	// OldFiles is the directory to which the previous files were moved.
	OldFiles string `json:"old_files,omitempty"`
	// VoidTokens are those of the old cluster that the new one does not accept. Tokens that
	// applications created for sessions, and those of people, are omitted.
	VoidTokens []registry.Token `json:"void_tokens,omitempty"`
	// Values is nil if the state has no large values.
	Values *valueCheck `json:"values,omitempty"`
	// MayBeRunning has the IDs or addresses of the old members that only --force has let pass.
	MayBeRunning []string `json:"may_be_running,omitempty"`
	pendingWork
}

func (g *group) recover(ctx context.Context, f *recoverFlags, to node.Peer, store valuestore.Store, log *slog.Logger) error {
	refuse := func(err error) error {
		return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "--data-dir"}, "%v", err)
	}
	var kept string
	var unfinished bool
	err := fileowner.AsOwner(f.dataDir, func() (err error) {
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
		if err := folder.Close(); err != nil {
			return err
		}
		return g.emitRecovered(recovered{ClusterID: folder.ClusterID, OldFiles: kept}, folder.NodeID)
	}
	var old *cluster.OldState
	var backup string
	if f.backup != "" {
		if backup, err = newestBackup(f.backup); err == nil {
			old, err = cluster.ReadBackup(f.dataDir, backup)
		}
	} else {
		err = fileowner.AsOwner(f.dataDir, func() (err error) {
			old, err = cluster.ReadFolder(f.dataDir, log)
			return err
		})
	}
	if err != nil {
		return refuse(err)
	}
	defer old.Close()
	mayBeRunning, err := g.checkOthersGone(ctx, old.ClusterID, g.suspects(old.Source), f.force)
	if err != nil {
		return err
	}
	pending, err := findPendingWork(ctx, old)
	if err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}
	if !f.yes {
		text := oldStateText(old) + pending.summary() + "\n"
		if err := g.term.Confirm(ctx, text+"Type yes to create a new cluster from this state: ", ui.NotConfirmed("not confirmed: nothing was changed")); err != nil {
			return err
		}
	}
	check := checkValues(ctx, store, old.Values())
	if backup != "" && check != nil && (len(check.Missing) > 0 || check.Error != "") {
		if err := restoreValues(ctx, store, backup); err != nil {
			return fmt.Errorf("no cluster was created, because restoring the large values to %s failed: %w", store, err)
		}
		check = checkValues(ctx, store, old.Values())
	}
	if backup != "" && f.valueStore == "" {
		if err := fileowner.AsOwner(f.dataDir, func() error { return createValueDirectories(store.String(), old) }); err != nil {
			return refuse(err)
		}
	}
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("no cluster was created: %w", err)
	}
	var void []registry.Token
	if f.backup != "" {
		void = slices.DeleteFunc(old.Tokens(), func(t registry.Token) bool { return t.Role == registry.RoleSession || t.MadeWith != "" || t.Person })
	}
	next := cluster.NewCluster{Node: to, FencingFloor: f.fencingFloor, ResetClock: f.resetClock, Version: f.version}
	var clusterID string
	err = fileowner.AsOwner(f.dataDir, func() (err error) {
		clusterID, kept, err = old.Begin(next, cluster.SystemClock())
		return err
	})
	if err != nil {
		return refuse(err)
	}
	return g.emitRecovered(recovered{clusterID, backup, kept, void, check, mayBeRunning, pending}, to.ID)
}

func (g *group) emitRecovered(r recovered, nodeID string) error {
	return g.term.Emit(r, func(t *ui.Table) {
		t.Row("cluster id", r.ClusterID)
		t.Fact("backup", r.Backup)
		t.Fact("old files", r.OldFiles)
		t.Row("next", "start "+nodeID+" as usual, then add the other nodes: holdfast cluster add")
		t.Row("locks", "none is granted for 30s after the start, and none that was held until its TTL has passed")
		if r.Values != nil {
			r.Values.rows(t)
		}
		r.pendingWork.rows(t)
		if len(r.VoidTokens) == 0 {
			return
		}
		t.Line("")
		t.Line("The old cluster's tokens are invalid. Once " + nodeID + " is running, recreate these with an operator certificate and redistribute them:")
		for _, token := range r.VoidTokens {
			command := fmt.Sprintf("  holdfast token create --name %s --role %s", rules.ShellWord(token.Name), token.Role)
			if len(token.Kinds) > 0 {
				command += " --kinds " + rules.ShellWord(strings.Join(token.Kinds, ","))
			}
			if len(token.KindPrefixes) > 0 {
				command += " --kind-prefixes " + rules.ShellWord(strings.Join(token.KindPrefixes, ","))
			}
			if token.Outbox != "" {
				command += " --outbox " + rules.ShellWord(token.Outbox)
			}
			t.Line(command)
		}
	})
}

// oldStateText describes what the new cluster will start with.
func oldStateText(old *cluster.OldState) string {
	text := ""
	if f := old.Source; f != nil {
		text = fmt.Sprintf("Data directory of %s, up to log entry %d of term %d.\n", f.NodeID, f.LastIndex, f.LastTerm)
	}
	text += fmt.Sprintf("Cluster %s at revision %d, %s: %s, %d of them running.\n",
		old.ClusterID, old.Revision, ui.Time(old.ClockMs), ui.Count(old.Processes, "process"), old.Running)
	if old.Source != nil {
		return text + "Writes that reached only the lost nodes are missing. The last entries may be writes that were never acknowledged.\n"
	}
	return text + "Writes made after the backup are missing.\n"
}
