package cli

import (
	"cmp"
	"runtime"
	"runtime/debug"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/cron"
)

type buildVersion struct {
	Version  string `json:"version"`
	Revision string `json:"revision,omitempty"`
	Modified bool   `json:"modified,omitempty"`
	Go       string `json:"go"`
	TZData   string `json:"tzdata"`
}

func currentVersion() buildVersion {
	v := buildVersion{Version: "unknown", Go: runtime.Version()}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return v
	}
	v.Version = cmp.Or(info.Main.Version, v.Version)
	for _, setting := range info.Settings {
		switch setting.Key {
		case "vcs.revision":
			v.Revision = setting.Value
		case "vcs.modified":
			v.Modified = setting.Value == "true"
		}
	}
	return v
}

func (a *app) versionCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "version",
		Short:   "Show the version of this binary",
		Long:    "Shows the version of this binary, and the source revision, Go version and time zone data\nit was built with.",
		Example: "  holdfast version\n  holdfast version --output json",
		Args:    cobra.NoArgs,
		RunE:    func(*cobra.Command, []string) error { return a.showVersion() },
	}
}

// bindVersion makes --version equivalent to the version command. Cobra's built-in flag would ignore
// --output.
func (a *app) bindVersion(root *cobra.Command) {
	asked := root.Flags().Bool("version", false, "show the version of this binary")
	root.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		if cmd == root && !*asked {
			return pflag.ErrHelp // even if an environment variable is invalid
		}
		return a.prepare(cmd, args)
	}
	root.RunE = func(*cobra.Command, []string) error { return a.showVersion() }
}

func (a *app) showVersion() error {
	v := currentVersion()
	v.TZData = cron.Embedded().Version
	return a.term.Emit(v, func(t *ui.Table) {
		t.Row("version", v.Version)
		t.Fact("revision", v.Revision)
		t.Row("go", v.Go)
		t.Row("tzdata", v.TZData)
	})
}
