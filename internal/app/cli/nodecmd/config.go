package nodecmd

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/app/config"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/app/profiles"
)

func Config(term *ui.Terminal, conn *remote.Connector, env *cmdline.Environment, start Starter, version string) *cobra.Command {
	g := &group{term, conn, env, start, version}
	return cmdline.Noun("config", "Inspect and validate the configuration of a node",
		"A node is configured by flags, environment variables and a YAML file.",
		"  holdfast config show --config holdfast.yaml",
		g.configShow())
}

func (g *group) configShow() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "show",
		Short: "Show the effective configuration and the source of each setting",
		Long: `Takes the same flags as serve, and shows the value of every setting with its source.
In order of precedence, the sources are a flag, an environment variable, the --config
file and the default. It rejects whatever serve would reject, so it also validates a
configuration file.`,
		Example: `  holdfast config show --config holdfast.yaml
  holdfast config show --config holdfast.yaml --heartbeat-timeout 500ms --output json`,
		Args: cobra.NoArgs,
	}
	settings := g.bindSettings(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if _, err := g.nodeConfig(settings); err != nil {
			return err
		}
		list := g.env.Sources.Effective(cmd.Flags())
		return g.term.Emit(list, func(t *ui.Table) {
			t.Row("SETTING", "VALUE", "SOURCE")
			for _, s := range list.Settings {
				t.Row(s.Name, fmt.Sprint(s.Value), strings.TrimSpace(s.Source+" "+s.From))
			}
		})
	}
	return cmd
}

// bindSettings adds the settings of a node to the flags of cmd.
func (g *group) bindSettings(cmd *cobra.Command) *config.Settings {
	settings := config.Bind(cmd.Flags(), &g.conn.TLS)
	cmdline.Require(cmd, "id", "data-dir", "addr")
	cmd.PreRun = func(cmd *cobra.Command, _ []string) {
		for _, warning := range settings.Warnings() {
			g.term.WarnOfSetting(cmd, g.env.Sources.Locate(warning.Err))
		}
	}
	return settings
}

// nodeConfig validates the settings and returns the configuration to start a node with.
func (g *group) nodeConfig(settings *config.Settings) (node.Config, error) {
	resolved, err := settings.Resolve()
	if err != nil {
		return node.Config{}, g.env.Blame(cmdline.AsUsageError(err))
	}
	resolved.Version = g.version
	if settings.Pprof() {
		resolved.Profiles = profiles.Handler()
	}
	return resolved, nil
}
