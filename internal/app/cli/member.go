package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func (a *app) clusterInit() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Form a new cluster without the nodes that do not answer",
		Long: `A new cluster forms by itself as soon as all nodes of --peers have met. This
command forms it without those that do not answer, if more than half have met. The
new cluster is empty: data that a missing node has would not be in it. So it names
the missing nodes and asks, unless --yes is given; do not put that into a script that
starts nodes. Whoever was left out comes in later by "holdfast cluster add".

In a cluster that is formed it changes nothing.`,
		Example: "  holdfast cluster init\n  holdfast cluster init --yes --timeout 30s",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		leaveOut, err := a.confirmLeaveOut(cmd, yes)
		if err != nil {
			return err
		}
		return a.calls(func(ctx context.Context, s server, _ []string) error {
			if err := s.FormCluster(ctx, leaveOut); err != nil {
				return err
			}
			return a.emitStatus(ctx, s)
		})(cmd, args)
	}
	return cmd
}

// confirmLeaveOut returns the nodes that do not answer, and asks whether to
// form a cluster without them.
func (a *app) confirmLeaveOut(cmd *cobra.Command, yes bool) (leaveOut []string, err error) {
	var reasons []string
	err = a.calls(func(ctx context.Context, s server, _ []string) error {
		status, err := s.ClusterStatus(ctx)
		if status.ClusterID != "" {
			return err
		}
		for _, m := range status.Members {
			if m.Error != "" {
				leaveOut = append(leaveOut, m.ID)
				reasons = append(reasons, fmt.Sprintf("  %s at %s: %s\n", m.ID, m.Addr, oneLine(m.Error)))
			}
		}
		return err
	})(cmd, nil)
	if err != nil || yes || len(leaveOut) == 0 {
		return leaveOut, err
	}
	if !a.interactive() {
		return nil, wrongUsage("--yes", "%s would be left out, and there is nobody to be asked, since stdin is no terminal: give --yes if they have no data that you need", strings.Join(leaveOut, ", "))
	}
	agreed, err := a.ask(cmd.Context(), "These nodes do not answer:\n"+strings.Join(reasons, "")+
		"This forms a NEW, EMPTY cluster without them. Data that they have will not be in it.\nType yes to go on: ")
	if err == nil && !agreed {
		err = registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "--yes"}, "no cluster was formed, because the answer was not yes")
	}
	return leaveOut, err
}

const forceHelp = "also if the cluster may lose its majority by it"

func (a *app) clusterAdd() *cobra.Command {
	var id, addr string
	var force bool
	cmd := &cobra.Command{
		Use:   "add --id ID --addr HOST:PORT",
		Short: "Let a new node into the cluster",
		Long: `Lets a node in that runs with "holdfast serve --join": without a vote at first, and
with one as soon as it has caught up. The id must never have been used by a node
that lost its data. Repeat the command if it ends before the node has its vote;
give it more time with --timeout if the node has much to fetch.

While a voter is missing, the new node may get no vote: remove the missing one
first, or use "holdfast cluster replace".`,
		Example: "  holdfast serve --id n4 --data-dir data/n4 --addr 127.0.0.1:7403 --join &\n" +
			"  holdfast cluster add --id n4 --addr 127.0.0.1:7403 --timeout 5m",
		Args: cobra.NoArgs,
	}
	cmd.Flags().StringVar(&id, "id", "", "the `id` of the node")
	cmd.Flags().StringVar(&addr, "addr", "", "where the others reach it, `host:port`")
	cmd.Flags().BoolVar(&force, "force", false, forceHelp)
	require(cmd, "id", "addr")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		reached, err := rules.Address(addr)
		if err != nil {
			return wrongUsage("--addr", "--addr %v", err)
		}
		return a.calls(func(ctx context.Context, s server, _ []string) error {
			if err := a.addMember(ctx, s, id, reached, force); err != nil {
				return err
			}
			return a.emitStatus(ctx, s)
		})(cmd, args)
	}
	return cmd
}

const progressInterval = time.Second

// addMember adds a node and shows its progress on stderr.
func (a *app) addMember(ctx context.Context, s server, id, addr string, force bool) error {
	added := make(chan error, 1)
	go func() { added <- s.AddMember(ctx, id, addr, force) }()
	look := time.NewTicker(progressInterval)
	defer look.Stop()
	for {
		select {
		case err := <-added:
			return err
		case <-look.C:
		}
		status, err := s.ClusterStatus(ctx)
		if err != nil {
			continue // AddMember returns what is wrong
		}
		var last, have uint64
		for _, m := range status.Members {
			last = max(last, m.CommitIndex)
			if m.ID == id {
				have = m.AppliedIndex
			}
		}
		fmt.Fprintf(a.stderr, "%s has log entry %d of %d\n", id, have, last)
	}
}

func (a *app) clusterReplace() *cobra.Command {
	var with string
	cmd := &cobra.Command{
		Use:   "replace ID --with NEW-ID=HOST:PORT",
		Short: "Put a new node in the place of another one",
		Long: `Lets a node in that runs with "holdfast serve --join", and takes another one out for
good: at the end if that one answers, so that the cluster bears as many failures as
before all the time, and at the beginning if it does not. Repeat the command if it
ends before it is done.`,
		Example: "  holdfast cluster replace n1 --with n4=10.0.0.4:7400 --timeout 5m",
		Args:    one("node id"),
	}
	cmd.Flags().StringVar(&with, "with", "", "the new `node`, id=host:port")
	require(cmd, "with")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		id, addr, ok := strings.Cut(with, "=")
		if !ok || id == "" || addr == "" || id == args[0] {
			return wrongUsage("--with", "--with %q is not another node as id=host:port, for example n4=10.0.0.4:7400", with)
		}
		addr, err := rules.Address(addr)
		if err != nil {
			return wrongUsage("--with", "--with %s: %v", id, err)
		}
		return a.calls(func(ctx context.Context, s server, args []string) error {
			status, err := s.ClusterStatus(ctx)
			if err != nil {
				return err
			}
			add := func() error { return a.addMember(ctx, s, id, addr, false) }
			remove := func() error { return s.RemoveMember(ctx, args[0], false) }
			steps := []func() error{add, remove}
			if slices.ContainsFunc(status.Members, func(m registry.MemberStatus) bool { return m.ID == args[0] && m.Error != "" }) {
				steps = []func() error{remove, add}
			}
			for _, step := range steps {
				if err := step(); err != nil {
					return err
				}
			}
			return a.emitStatus(ctx, s)
		})(cmd, args)
	}
	return cmd
}

func (a *app) clusterRemove() *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "remove ID",
		Short: "Take a node out of the cluster for good",
		Long: `Takes a node out of the cluster. Do it with a node that lost its data or will not
come back, before a new one is let in for it under another id. The id is used up:
no node can come in under it again. The removed node ends with exit code 5.

It is refused if those that stay have no majority that works.`,
		Example: "  holdfast cluster remove n3",
		Args:    one("node id"),
	}
	cmd.Flags().BoolVar(&force, "force", false, forceHelp)
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		if err := s.RemoveMember(ctx, args[0], force); err != nil {
			return err
		}
		return a.emitStatus(ctx, s)
	})
	return cmd
}

// emitStatus shows the cluster after a change.
func (a *app) emitStatus(ctx context.Context, s server) error {
	status, err := awaitLeader(ctx, s)
	if err != nil {
		return fmt.Errorf("the cluster was changed, but no leader is known yet: %w", err)
	}
	report := clusterReport{ClusterStatus: status}
	return a.emit(report, func(t *table) { statusRows(t, &report) })
}
