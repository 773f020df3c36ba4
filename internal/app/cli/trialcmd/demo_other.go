//go:build !unix

package trialcmd

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
)

func Demo(*ui.Terminal, *remote.Connector, *cmdline.Environment) *cobra.Command {
	return &cobra.Command{
		Use:     "demo",
		Short:   "Run a failover demo (Unix only)",
		Long:    "Starts a cluster and workers, then kills the leader and a worker. Requires a Unix system.",
		Example: "  holdfast demo",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return errors.New("the demo requires Unix process control, which this system lacks: try holdfast dev")
		},
	}
}
