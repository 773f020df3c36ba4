package cli

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/internal/app/config"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/app/profiles"
	"github.com/holdfast-registry/holdfast/registry"
)

func (a *app) configCommand() *cobra.Command {
	return noun("config", "Inspect and validate the configuration of a node",
		"A node is configured by flags, environment variables and a YAML file.",
		"  holdfast config show --config holdfast.yaml",
		a.configShow())
}

func (a *app) configShow() *cobra.Command {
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
	settings := a.bindSettings(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if _, err := a.nodeConfig(settings); err != nil {
			return err
		}
		a.begun = true
		list := a.sources.Effective(cmd.Flags())
		return a.emit(list, func(t *table) {
			t.row("SETTING", "VALUE", "SOURCE")
			for _, s := range list.Settings {
				t.row(s.Name, fmt.Sprint(s.Value), strings.TrimSpace(s.Source+" "+s.From))
			}
		})
	}
	return cmd
}

// bindSettings adds the settings of a node to the flags of cmd.
func (a *app) bindSettings(cmd *cobra.Command) *config.Settings {
	settings := config.Bind(cmd.Flags(), &a.tls)
	require(cmd, "id", "data-dir", "addr")
	cmd.PreRun = func(cmd *cobra.Command, _ []string) {
		for _, warning := range settings.Warnings() {
			a.warnOfSetting(cmd, warning.Err)
		}
	}
	return settings
}

// nodeConfig validates the settings and returns the configuration to start a node with.
func (a *app) nodeConfig(settings *config.Settings) (node.Config, error) {
	resolved, err := settings.Resolve()
	if err != nil {
		return node.Config{}, a.blame(asUsageError(err))
	}
	resolved.Version = currentVersion().Version
	if settings.Pprof() {
		resolved.Profiles = profiles.Handler()
	}
	return resolved, nil
}

// warnOfSetting logs a setting that looks mistyped, but that a node with data depends on.
func (a *app) warnOfSetting(cmd *cobra.Command, problem *registry.Error) {
	// With --output json, callers of other commands parse stderr as a single object.
	if log, err := a.nodeLog(slog.LevelWarn); err == nil && (a.output == outputText || cmd.Name() == "serve") {
		log.Logger().Warn("setting looks mistyped; using it as written", "problem", a.sources.Locate(problem).Message)
	}
}

// loadSettings sets the flags that are still unset from the environment and the configuration file.
func (a *app) loadSettings(flags *pflag.FlagSet) error {
	return asUsageError(a.sources.Load(flags, a.lookupEnv, refuseValue))
}

// asUsageError converts a [config.Error] to the error that selects its exit code.
func asUsageError(err error) error {
	var invalid *config.Error
	if errors.As(err, &invalid) {
		return &usageError{invalid.Err, invalid.Transient}
	}
	return err
}

// blame prefixes a usage error with the variable, or the file and line, that set the flag at fault.
func (a *app) blame(err error) error {
	var usage *usageError
	if !errors.As(err, &usage) {
		return err
	}
	return &usageError{a.sources.Locate(usage.err), usage.passing}
}
