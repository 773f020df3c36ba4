package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/registry"
)

func (g *group) clusterLogLevel() *cobra.Command {
	var nodes []string
	during := 30 * time.Minute
	cmd := &cobra.Command{
		Use:   "log-level {debug | info | warn | error | configured}",
		Short: "Change the log level of running nodes",
		Long: `Changes the log level without a restart. Each node reverts to its configured level after
--for, or immediately if the level is "configured". The change applies to all reachable
nodes, or to those named by --node.`,
		Example: "  holdfast cluster log-level debug --node n2 --for 5m\n  holdfast cluster log-level configured",
		Args:    cmdline.One("level"),
	}
	cmdline.BindList(cmd.Flags(), &nodes, "node", nil, "change only these `nodes`")
	cmd.Flags().DurationVar(&during, "for", during, "how long until the configured level is restored; 0 means until the next restart")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if during < 0 {
			return cmdline.Usagef("--for", "--for must not be negative")
		}
		level := strings.ToLower(args[0])
		if level == "configured" {
			level = ""
		}
		return g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) error {
			status, err := s.ClusterStatus(ctx)
			if err != nil {
				return err
			}
			members, err := chosenMembers(status.Members, nodes)
			if err != nil {
				return err
			}
			failures := make([]error, len(members))
			g.onEach(members, func(i int, s remote.Server) {
				failures[i] = s.SetLogLevel(ctx, level, uint64(during.Milliseconds()))
			}, failures)
			for i, failure := range failures {
				if failure != nil {
					failures[i] = fmt.Errorf("%s: %w", members[i].ID, failure)
				}
			}
			return errors.Join(failures...)
		})(cmd, args)
	}
	return cmd
}

func chosenMembers(members []registry.MemberStatus, ids []string) ([]registry.MemberStatus, error) {
	if len(ids) == 0 {
		return members, nil
	}
	var chosen []registry.MemberStatus
	for _, id := range ids {
		before := len(chosen)
		for _, m := range members {
			if m.ID == id {
				chosen = append(chosen, m)
			}
		}
		if len(chosen) == before {
			return nil, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "--node"}, "%s is not a member of this cluster: see `holdfast cluster status`", id)
		}
	}
	return chosen, nil
}
