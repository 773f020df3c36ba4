package cli

import (
	"context"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// completeWithin is the timeout for querying the cluster during tab completion.
	completeWithin = time.Second
	// maxProposals limits the number of IDs offered.
	maxProposals = 100
)

// shells maps each supported shell to the generator of its completion script.
var shells = map[string]func(root *cobra.Command, to io.Writer) error{
	"bash":       func(root *cobra.Command, to io.Writer) error { return root.GenBashCompletionV2(to, true) },
	"fish":       func(root *cobra.Command, to io.Writer) error { return root.GenFishCompletion(to, true) },
	"powershell": (*cobra.Command).GenPowerShellCompletionWithDesc,
	"zsh":        (*cobra.Command).GenZshCompletion,
}

func (a *app) completionCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "completion SHELL",
		Short: "Generate a shell completion script",
		Long: `Prints a completion script for bash, fish, powershell or zsh. It completes commands, flags,
job kinds and the IDs of unfinished processes. Kinds and IDs are fetched from the cluster,
with a timeout of one second.`,
		Example:   "  holdfast completion bash\n  holdfast completion zsh",
		Args:      cmdline.One("shell"),
		ValidArgs: []string{"bash", "fish", "powershell", "zsh"},
		RunE: func(cmd *cobra.Command, args []string) error {
			write, ok := shells[args[0]]
			if !ok {
				return cmdline.Usagef("shell", "unsupported shell %q: must be one of %s", args[0], strings.Join(cmd.ValidArgs, ", "))
			}
			return write(cmd.Root(), a.term.Stdout)
		},
	}
}

// lister returns completion candidates, in any order.
type lister func(ctx context.Context, s remote.Server, prefix string) ([]string, error)

// flagWords lists the values of the global enum flags.
var flagWords = map[string][]string{
	"output":     {ui.FormatText, ui.FormatJSON},
	"log-format": {ui.FormatText, ui.FormatJSON},
	"log-level":  {"debug", "info", "warn", "error"},
}

// addCompletions registers completions for cmd and its subcommands. ids supplies the candidates for
// their ID argument.
func (a *app) addCompletions(cmd *cobra.Command, ids lister) {
	cmd.LocalFlags().VisitAll(func(flag *pflag.Flag) {
		words := flagWords[flag.Name]
		if f, ok := flag.Value.(*cmdline.Field); ok {
			words = f.Words
		}
		complete := cobra.FixedCompletions(words, cobra.ShellCompDirectiveNoFileComp)
		switch {
		case flag.Name == "kind":
			complete = a.complete(workKinds)
		case words == nil:
			return
		}
		if err := cmd.RegisterFlagCompletionFunc(flag.Name, complete); err != nil {
			panic(err) // registered twice for the same flag
		}
	})
	if words := strings.Fields(cmd.Use); ids != nil && len(words) > 1 && strings.HasPrefix(words[1], "ID") {
		complete := a.complete(ids)
		cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
			if len(args) > 0 && words[1] == "ID" {
				return nil, cobra.ShellCompDirectiveDefault
			}
			return complete(cmd, args, prefix)
		}
	}
	if path := cmd.CommandPath(); path == "holdfast job submit" || path == "holdfast worker run" {
		cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
			if len(args) > 0 {
				return nil, cobra.ShellCompDirectiveDefault
			}
			return a.complete(workKinds)(cmd, args, prefix)
		}
	}
	for _, child := range cmd.Commands() {
		of := ids
		switch child.CommandPath() {
		case "holdfast job", "holdfast process", "holdfast event", "holdfast lease", "holdfast wake", "holdfast grant":
			of = runningProcesses
		case "holdfast cluster":
			of = members
		}
		a.addCompletions(child, of)
	}
}

// complete adapts a lister to cobra. It offers nothing if the cluster is unreachable, because a
// shell cannot display the error.
func (a *app) complete(list lister) cobra.CompletionFunc {
	return func(cmd *cobra.Command, _ []string, prefix string) (found []string, _ cobra.ShellCompDirective) {
		if a.prepare(cmd, nil) != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), completeWithin)
		defer cancel()
		a.conn.Timeout, a.conn.FallsBack = completeWithin, false
		_ = a.conn.WithClient(func(s remote.Server) (err error) {
			found, err = list(ctx, s, prefix)
			return err
		}, client.WithoutSessions())
		found = slices.DeleteFunc(found, func(word string) bool { return !strings.HasPrefix(word, prefix) })
		return found, cobra.ShellCompDirectiveNoFileComp
	}
}

func runningProcesses(ctx context.Context, s remote.Server, prefix string) (found []string, err error) {
	// Records are sorted by ID, so the scan can stop after the prefix.
	for record, err := range remote.EachRecord(ctx, s, registry.ProcessListFilter{}, 0) {
		if err != nil || len(found) == maxProposals || record.ID > prefix && !strings.HasPrefix(record.ID, prefix) {
			return found, err
		}
		if strings.HasPrefix(record.ID, prefix) {
			found = append(found, record.ID)
		}
	}
	return found, nil
}

func workKinds(ctx context.Context, s remote.Server, _ string) (found []string, err error) {
	counts, err := s.WorkCounts(ctx)
	for _, count := range counts {
		found = append(found, count.Kind)
	}
	return found, err
}

func members(ctx context.Context, s remote.Server, _ string) (found []string, err error) {
	status, err := s.ClusterStatus(ctx)
	for _, member := range status.Members {
		found = append(found, member.ID)
	}
	return found, err
}
