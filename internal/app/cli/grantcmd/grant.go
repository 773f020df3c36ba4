// Package grantcmd has the commands grant and session.
package grantcmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

type group struct {
	term *ui.Terminal
	conn *remote.Connector
}

func Grant(term *ui.Terminal, conn *remote.Connector) *cobra.Command {
	g := &group{term, conn}
	return cmdline.Noun("grant", "Manage which session scopes hold a handle to a process",
		`A handle grant lets a session scope address a process. A scope is either a session or one
agent frame within it; the two are independent. Grants are not access control, and only a
lease decides who may execute a process.`,
		"  holdfast grant add hello --session s1\n  holdfast grant list --session s1",
		g.grantAdd(), g.grantRevoke(), g.grantTransfer(), g.grantHas(), g.grantList())
}

func (g *group) grantAdd() *cobra.Command {
	var scope registry.SessionScope
	var descriptor registry.ProcessHandleDescriptor
	cmd := &cobra.Command{
		Use:   "add ID --session SESSION",
		Short: "Grant a session scope a handle to a process",
		Long: `Lets a session, or one of its frames, address a process, and prints the grant. Adding it again
replaces the grant's kind and label. Finished processes can be granted too.`,
		Example: "  holdfast grant add hello --session s1\n  holdfast grant add hello --session s1 --frame f1 --kind tool --label grep",
		Args:    cmdline.One("process id"),
	}
	cmdline.BindScope(cmd, &scope, "session", "frame")
	cmdline.BindOptional(cmd.Flags(), &descriptor.Kind, "kind", "`kind` under which the grant displays the process")
	cmdline.BindOptional(cmd.Flags(), &descriptor.Label, "label", "`label` under which the grant displays the process")
	cmdline.Require(cmd, "session")
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		grant, err := s.GrantHandle(ctx, scope, args[0], descriptor)
		return g.term.EmitResult(grant, err, func(t *ui.Table) {
			t.Row("process", grant.ProcessID)
			t.Row("scope", scope.ScopeID())
			t.Fact("kind", ui.Text(grant.Descriptor.Kind))
			t.Fact("label", ui.Text(grant.Descriptor.Label))
		})
	})
	return cmd
}

func (g *group) grantRevoke() *cobra.Command {
	var scope registry.SessionScope
	cmd := &cobra.Command{
		Use:     "revoke ID --session SESSION",
		Short:   "Revoke a handle grant",
		Long:    "Revokes the grant of a process from exactly this scope. It succeeds even if there is no such grant.",
		Example: "  holdfast grant revoke hello --session s1\n  holdfast grant revoke hello --session s1 --frame f1",
		Args:    cmdline.One("process id"),
	}
	cmdline.BindScope(cmd, &scope, "session", "frame")
	cmdline.Require(cmd, "session")
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		err := s.RevokeHandle(ctx, scope, args[0])
		return g.term.EmitResult(scopedProcess{scope, args[0]}, err, ui.Message(scope.ScopeID()+" no longer holds a grant of "+args[0]))
	})
	return cmd
}

// scopedProcess is the JSON output of "grant revoke".
type scopedProcess struct {
	Scope     registry.SessionScope `json:"scope"`
	ProcessID string                `json:"process_id"`
}

func (g *group) grantTransfer() *cobra.Command {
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
		Args:    cmdline.AtLeastOne("process id"),
	}
	cmdline.BindScope(cmd, &from, "from", "from-frame")
	cmdline.BindScope(cmd, &to, "to", "to-frame")
	cmdline.Require(cmd, "from", "to")
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		err := s.TransferHandleGrants(ctx, from, to, args)
		return g.term.EmitResult(transfer{from, to, args}, err, ui.Message(fmt.Sprintf("transferred %s from %s to %s", ui.Count(len(args), "grant"), from.ScopeID(), to.ScopeID())))
	})
	return cmd
}

type transfer struct {
	From       registry.SessionScope `json:"from"`
	To         registry.SessionScope `json:"to"`
	ProcessIDs []string              `json:"process_ids"`
}

func (g *group) grantHas() *cobra.Command {
	var scope registry.SessionScope
	cmd := &cobra.Command{
		Use:   "has ID --session SESSION",
		Short: "Check whether a session scope holds a grant",
		Long: `Prints whether exactly this scope holds a grant of the process. The result for an unknown
process or scope is no.`,
		Example: "  holdfast grant has hello --session s1\n  holdfast grant has hello --session s1 --output json",
		Args:    cmdline.One("process id"),
	}
	cmdline.BindScope(cmd, &scope, "session", "frame")
	cmdline.Require(cmd, "session")
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		has, err := s.HasHandleGrant(ctx, scope, args[0])
		return g.term.EmitResult(has, err, func(t *ui.Table) { t.Line(ui.YesNo(has)) })
	})
	return cmd
}

func (g *group) grantList() *cobra.Command {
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
	cmdline.BindScope(cmd, &scope, "session", "frame")
	cmd.Flags().StringVar(&process, "process", "", "process `id`")
	cmd.Flags().BoolVar(&live, "live", false, "only unfinished processes")
	cmd.MarkFlagsOneRequired("session", "process")
	cmd.MarkFlagsMutuallyExclusive("session", "process")
	cmd.MarkFlagsMutuallyExclusive("frame", "process")
	cmd.MarkFlagsMutuallyExclusive("live", "process")
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) error {
		if cmd.Flags().Changed("process") {
			return g.listGrantsOf(ctx, s, process)
		}
		list := s.ListHandleGrants
		if live {
			list = s.ListLiveHandleGrants
		}
		entries, err := registry.Collect(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessHandleGrantEntry], error) {
			return list(ctx, scope, page)
		})
		return g.term.EmitResult(entries, err, func(t *ui.Table) {
			t.Header(len(entries), "no grants", "ID", "STATUS", "KIND", "LABEL", "UPDATED")
			for _, entry := range entries {
				t.Row(entry.Record.ID, entry.Record.Status.State.String(), ui.Dash(entry.Grant.Descriptor.Kind),
					ui.Dash(entry.Grant.Descriptor.Label), ui.Time(entry.Record.UpdatedAtMs))
			}
		})
	})
	return cmd
}

func (g *group) listGrantsOf(ctx context.Context, s remote.Server, process string) error {
	grants, err := registry.Collect(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessHandleGrant], error) {
		return s.HandleGrantsForProcess(ctx, process, page)
	})
	return g.term.EmitResult(grants, err, func(t *ui.Table) {
		t.Header(len(grants), "no grants", "SESSION", "KIND", "LABEL")
		for _, grant := range grants {
			t.Row(grant.SessionID, ui.Dash(grant.Descriptor.Kind), ui.Dash(grant.Descriptor.Label))
		}
	})
}

func Session(term *ui.Terminal, conn *remote.Connector) *cobra.Command {
	g := &group{term, conn}
	return cmdline.Noun("session", "Clean up the registry state of a session scope",
		"The registry knows a session only as the holder of handle grants and as a wake target.",
		"  holdfast session delete s1",
		g.sessionDelete())
}

func (g *group) sessionDelete() *cobra.Command {
	return &cobra.Command{
		Use:   "delete SESSION",
		Short: "Revoke all grants of a session and stop its wakes",
		Long: `Revokes every grant of a session and its frames, and stops delivering wakes to it. Processes
are not canceled or otherwise changed. The report counts the revoked grants and lists the
unfinished processes that lost one: orphaned if no other session holds them, otherwise
preserved. It is printed only once: deleting the session again reports nothing.`,
		Example: "  holdfast session delete s1\n  holdfast session delete s1 --output json",
		Args:    cmdline.One("session id"),
		RunE: g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
			report, err := s.DeleteSessionProcessState(ctx, args[0])
			return g.term.EmitResult(report, err, func(t *ui.Table) {
				t.Row("session", report.SessionID)
				t.Row("grants revoked", ui.Number(report.RevokedHandleCount))
				t.Fact("orphaned", strings.Join(report.OrphanedProcessIDs, ", "))
				t.Fact("preserved", strings.Join(report.PreservedProcessIDs, ", "))
			})
		}),
	}
}
