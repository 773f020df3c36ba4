//go:build !unix

package cli

import (
	"errors"

	"github.com/spf13/cobra"
)

func (a *app) demoCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "demo",
		Short:   "Run a failover demo (Unix only)",
		Long:    "Starts a cluster and workers, then kills the leader and a worker. Requires a Unix system.",
		Example: "  holdfast demo",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			a.begun = true
			return errors.New("the demo requires Unix process control, which this system lacks: try holdfast dev")
		},
	}
}
