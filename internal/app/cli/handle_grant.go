package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/registry"
)

func (a *app) grantCommand() *cobra.Command {
	return noun("grant", "Manage which session scopes hold a handle to a process",
		`A handle grant lets a session scope address a process. A scope is either a session or one
agent frame within it; the two are independent. Grants are not access control, and only a
lease decides who may execute a process.`,
		"  holdfast grant add hello --session s1\n  holdfast grant list --session s1",
		a.grantAdd(), a.grantRevoke(), a.grantTransfer(), a.grantHas(), a.grantList())
}

// bindScope adds the two flags that identify a session scope, under the given names.
func bindScope(cmd *cobra.Command, scope *registry.SessionScope, session, frame string) {
	cmd.Flags().StringVar(&scope.SessionID, session, "", "`session` ID")
	cmd.Flags().StringVar(&scope.AgentFrameID, frame, "", "agent `frame` within the session (default the session itself)")
}

func (a *app) grantAdd() *cobra.Command {
	var scope registry.SessionScope
	var descriptor registry.ProcessHandleDescriptor
	cmd := &cobra.Command{
		Use:   "add ID --session SESSION",
		Short: "Grant a session scope a handle to a process",
		Long: `Lets a session, or one of its frames, address a process, and prints the grant. Adding it again
replaces the grant's kind and label. Finished processes can be granted too.`,
		Example: "  holdfast grant add hello --session s1\n  holdfast grant add hello --session s1 --frame f1 --kind tool --label grep",
		Args:    one("process id"),
	}
	bindScope(cmd, &scope, "session", "frame")
	bindOptional(cmd.Flags(), &descriptor.Kind, "kind", "`kind` under which the grant displays the process")
	bindOptional(cmd.Flags(), &descriptor.Label, "label", "`label` under which the grant displays the process")
	require(cmd, "session")
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		grant, err := s.GrantHandle(ctx, scope, args[0], descriptor)
		if err != nil {
			return err
		}
		return a.emit(grant, func(t *table) {
			t.row("process", grant.ProcessID)
			t.row("scope", scope.ScopeID())
			t.fact("kind", text(grant.Descriptor.Kind))
			t.fact("label", text(grant.Descriptor.Label))
		})
	})
	return cmd
}

func (a *app) grantRevoke() *cobra.Command {
	var scope registry.SessionScope
	cmd := &cobra.Command{
		Use:     "revoke ID --session SESSION",
		Short:   "Revoke a handle grant",
		Long:    "Revokes the grant of a process from exactly this scope. It succeeds even if there is no such grant.",
		Example: "  holdfast grant revoke hello --session s1\n  holdfast grant revoke hello --session s1 --frame f1",
		Args:    one("process id"),
	}
	bindScope(cmd, &scope, "session", "frame")
	require(cmd, "session")
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		if err := s.RevokeHandle(ctx, scope, args[0]); err != nil {
			return err
		}
		return a.emit(scopedProcess{scope, args[0]}, func(t *table) {
			t.line(oneLine(scope.ScopeID() + " no longer holds a grant of " + args[0]))
		})
	})
	return cmd
}

// scopedProcess is the JSON output of "grant revoke".
type scopedProcess struct {
	Scope     registry.SessionScope `json:"scope"`
	ProcessID string                `json:"process_id"`
}

func (a *app) grantTransfer() *cobra.Command {
	var from, to registry.SessionScope
	cmd := &cobra.Command{
		Use:   "transfer ID... --from SESSION --to SESSION",
		Short: "Transfer handle grants to another session scope",
		Long: `Atomically transfers the grants of the given processes from one scope to another: if any is
missing, none is transferred. Each keeps its kind and label and replaces any existing grant
in the target scope. Wake targets do not change.

A transfer is not idempotent: repeating one that succeeded is rejected. After an unknown
outcome, check both scopes before you retry.`,
		Example: "  holdfast grant transfer hello --from s1 --to s2\n  holdfast grant transfer job-1 job-2 --from s1 --from-frame f1 --to s2 --output json",
		Args:    atLeastOne("process id"),
	}
	bindScope(cmd, &from, "from", "from-frame")
	bindScope(cmd, &to, "to", "to-frame")
	require(cmd, "from", "to")
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		if err := s.TransferHandleGrants(ctx, from, to, args); err != nil {
			return err
		}
		return a.emit(transfer{from, to, args}, func(t *table) {
			t.line(oneLine(fmt.Sprintf("transferred %s from %s to %s", counted(len(args), "grant"), from.ScopeID(), to.ScopeID())))
		})
	})
	return cmd
}

type transfer struct {
	From       registry.SessionScope `json:"from"`
	To         registry.SessionScope `json:"to"`
	ProcessIDs []string              `json:"process_ids"`
}

func (a *app) grantHas() *cobra.Command {
	var scope registry.SessionScope
	cmd := &cobra.Command{
		Use:   "has ID --session SESSION",
		Short: "Check whether a session scope holds a grant",
		Long: `Prints whether exactly this scope holds a grant of the process. The result for an unknown
process or scope is no.`,
		Example: "  holdfast grant has hello --session s1\n  holdfast grant has hello --session s1 --output json",
		Args:    one("process id"),
	}
	bindScope(cmd, &scope, "session", "frame")
	require(cmd, "session")
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		has, err := s.HasHandleGrant(ctx, scope, args[0])
		if err != nil {
			return err
		}
		return a.emit(has, func(t *table) { t.line(yesNo(has)) })
	})
	return cmd
}

func (a *app) grantList() *cobra.Command {
	var scope registry.SessionScope
	var process string
	var live bool
	cmd := &cobra.Command{
		Use:   "list --session SESSION | --process ID",
		Short: "List the grants of a session scope or a process",
		Long: `With --session, lists the grants of exactly this scope, ordered by process ID, with each
process's current status. A session's list does not include the grants of its frames. --live
omits finished processes. With --output json, each entry is a pair [grant, record].

With --process, lists every scope that holds a grant of the process.`,
		Example: "  holdfast grant list --session s1\n  holdfast grant list --session s1 --frame f1 --live\n  holdfast grant list --process hello --output json",
		Args:    cobra.NoArgs,
	}
	bindScope(cmd, &scope, "session", "frame")
	cmd.Flags().StringVar(&process, "process", "", "process `id`")
	cmd.Flags().BoolVar(&live, "live", false, "only unfinished processes")
	cmd.MarkFlagsOneRequired("session", "process")
	cmd.MarkFlagsMutuallyExclusive("session", "process")
	cmd.MarkFlagsMutuallyExclusive("frame", "process")
	cmd.MarkFlagsMutuallyExclusive("live", "process")
	cmd.RunE = a.calls(func(ctx context.Context, s server, _ []string) error {
		if cmd.Flags().Changed("process") {
			return a.listGrantsOf(ctx, s, process)
		}
		list := s.ListHandleGrants
		if live {
			list = s.ListLiveHandleGrants
		}
		return a.showEntries(collect(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessHandleGrantEntry], error) {
			return list(ctx, scope, page)
		}))
	})
	return cmd
}

func (a *app) listGrantsOf(ctx context.Context, s server, process string) error {
	grants, err := collect(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessHandleGrant], error) {
		return s.HandleGrantsForProcess(ctx, process, page)
	})
	if err != nil {
		return err
	}
	return a.emit(grants, func(t *table) {
		if len(grants) == 0 {
			t.line("no grants")
			return
		}
		t.row("SESSION", "KIND", "LABEL")
		for _, grant := range grants {
			t.row(grant.SessionID, dash(grant.Descriptor.Kind), dash(grant.Descriptor.Label))
		}
	})
}

func (a *app) showEntries(entries []registry.ProcessHandleGrantEntry, err error) error {
	if err != nil {
		return err
	}
	return a.emit(entries, func(t *table) {
		if len(entries) == 0 {
			t.line("no grants")
			return
		}
		t.row("ID", "STATUS", "KIND", "LABEL", "UPDATED")
		for _, entry := range entries {
			t.row(entry.Record.ID, entry.Record.Status.State.String(), dash(entry.Grant.Descriptor.Kind),
				dash(entry.Grant.Descriptor.Label), atTime(entry.Record.UpdatedAtMs))
		}
	})
}

func (a *app) sessionCommand() *cobra.Command {
	return noun("session", "Clean up the registry state of a session scope",
		"The registry knows a session only as the holder of handle grants and as a wake target.",
		"  holdfast session delete s1",
		a.sessionDelete())
}

func (a *app) sessionDelete() *cobra.Command {
	return &cobra.Command{
		Use:   "delete SESSION",
		Short: "Revoke all grants of a session and stop its wakes",
		Long: `Revokes every grant of a session and its frames, and stops delivering wakes to it. Processes
are not canceled or otherwise changed. The report counts the revoked grants and lists the
unfinished processes that lost one: orphaned if no other session holds them, otherwise
preserved. It is printed only once: deleting the session again reports nothing.`,
		Example: "  holdfast session delete s1\n  holdfast session delete s1 --output json",
		Args:    one("session id"),
		RunE: a.calls(func(ctx context.Context, s server, args []string) error {
			report, err := s.DeleteSessionProcessState(ctx, args[0])
			if err != nil {
				return err
			}
			return a.emit(report, func(t *table) {
				t.row("session", report.SessionID)
				t.row("grants revoked", number(report.RevokedHandleCount))
				t.fact("orphaned", strings.Join(report.OrphanedProcessIDs, ", "))
				t.fact("preserved", strings.Join(report.PreservedProcessIDs, ", "))
			})
		}),
	}
}
