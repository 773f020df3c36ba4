package cli

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/app/config"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/userinput"
)

// checkDirectories keeps a command from creating a directory with a name such as ${STATE} or ~. It
// recognizes directory flags by the placeholder in their usage.
//
// If such a directory exists, it is used. A node may have its data there, and expanding or trimming
// the name would start that node empty somewhere else.
func (a *app) checkDirectories(cmd *cobra.Command) (failure error) {
	cmd.Flags().VisitAll(func(flag *pflag.Flag) {
		if kind, _ := pflag.UnquoteUsage(flag); kind != "directory" {
			return
		}
		name, path := "--"+flag.Name, flag.Value.String()
		typo, end := userinput.Typo(path)
		if typo == "" {
			return
		}
		rest, _, _ := strings.Cut(filepath.ToSlash(path[end:]), "/")
		if _, err := os.Lstat(path[:end] + rest); errors.Is(err, fs.ErrNotExist) {
			failure = a.env.Blame(cmdline.Usagef(name, "%s %q: %s; use the full path, or create the directory first if you mean this name literally", name, path, typo))
		} else if flag.Name == "data-dir" {
			full, _ := filepath.Abs(path)
			a.term.WarnOfSetting(cmd, a.env.Sources.Locate(cmdline.Usagef(name, "%s %q: %s, so the data is in %q; stop the node and move that directory before you correct the setting", name, path, typo, full).Err))
		}
	})
	return failure
}

func (a *app) bindGlobalFlags(flags *pflag.FlagSet) {
	cmdline.BindList(flags, &a.conn.Addrs, "addrs", remote.DefaultAddrs, "comma-separated `addresses` of cluster nodes")
	flags.StringVar(&a.conn.ClusterID, "cluster", "", "expected cluster `id`; any other cluster rejects the command")
	flags.StringVar(&a.conn.TLS.CA, "tls-ca", "", "CA certificate `file`, if the nodes use TLS")
	flags.StringVar(&a.conn.TLS.Cert, "tls-cert", "", "certificate `file` of the client, or of the node for serve")
	flags.StringVar(&a.conn.TLS.Key, "tls-key", "", "private key `file` for --tls-cert")
	flags.StringVar(&a.conn.TokenFile, "token-file", "", "`file` with an access token, instead of --tls-cert; $HOLDFAST_TOKEN takes the token itself")
	flags.DurationVar(&a.conn.Timeout, "timeout", 10*time.Second, "timeout for commands that call the cluster")
	flags.StringVar(&a.term.Format, "output", ui.FormatText, "output `format`: text or json; some lists also take jsonl or csv")
	flags.StringVar(&a.term.LogLevel, "log-level", "", "minimum log `level` of dev, serve, worker run, archive run and outbox run: debug, info, warn or error (default info; warn for dev)")
	flags.StringVar(&a.term.LogFormat, "log-format", ui.FormatText, "log `format` of dev, serve, worker run, archive run and outbox run: text or json")
	config.FromEnv(flags, "addrs", "cluster", "tls-ca", "tls-cert", "tls-key", "token-file", "timeout", "output", "log-level", "log-format")
	config.FromFile(flags, "tls-ca", "tls-cert", "tls-key", "log-level", "log-format")
}

func (a *app) checkGlobalFlags() error {
	for _, word := range []*string{&a.term.Format, &a.term.LogFormat, &a.term.LogLevel} {
		*word = strings.ToLower(strings.TrimSpace(*word))
	}
	a.conn.ClusterID = strings.TrimSpace(a.conn.ClusterID)
	switch {
	case a.term.Format != ui.FormatText && a.term.Format != ui.FormatJSON:
		return cmdline.Usagef("--output", "--output must be text or json, not %q", a.term.Format)
	case a.conn.Timeout <= 0:
		return cmdline.Usagef("--timeout", "--timeout must be positive, for example 10s")
	case len(a.conn.Addrs) == 0:
		return cmdline.Usagef("--addrs", "--addrs needs at least one address, for example %s", strings.Join(remote.DefaultAddrs, ","))
	case a.term.LogFormat != ui.FormatText && a.term.LogFormat != ui.FormatJSON:
		return cmdline.Usagef("--log-format", "--log-format must be text or json, not %q", a.term.LogFormat)
	}
	if _, known := node.LogLevels[a.term.LogLevel]; !known && a.term.LogLevel != "" {
		return cmdline.Usagef("--log-level", "--log-level must be debug, info, warn or error, not %q", a.term.LogLevel)
	}
	return nil
}

// selectExport moves an export format from Format to Export. Errors and notices then follow the
// rules of JSON or of text.
func (a *app) selectExport(cmd *cobra.Command) {
	format := strings.ToLower(strings.TrimSpace(a.term.Format))
	switch exports := cmd.Annotations[ui.ExportsAnnotation] != ""; {
	case exports && format == ui.FormatJSONLines:
		a.term.Export, a.term.Format = format, ui.FormatJSON
	case exports && format == ui.FormatCSV:
		a.term.Export, a.term.Format = format, ui.FormatText
	}
}

// showsLargeValues reports whether a command shows references, or reads the values that it needs.
// The lease commands do not: a script that claims a job would take the placeholder for its input.
func showsLargeValues(cmd *cobra.Command) bool {
	path := strings.Fields(cmd.CommandPath())
	return len(path) > 1 && slices.Contains([]string{"job", "process", "event", "wake"}, path[1])
}
