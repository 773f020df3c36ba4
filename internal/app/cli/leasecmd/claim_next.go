package leasecmd

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

func (g *group) leaseNext() *cobra.Command {
	request := registry.ClaimNextRequest{TTLMs: 30_000}
	cmd := &cobra.Command{
		Use:   "next --owner OWNER",
		Short: "Claim the next ready processes from the queue",
		Long: `Claims ready processes, highest priority first and then oldest first, each with its own
fencing token. A process is ready if it is unfinished, has no live lease or abandon request,
is not delayed, suspended or throttled, and is rerunnable, or owner_bound and not yet started.

--wait blocks until a process is ready, and is added to --timeout. If nothing is ready, the
command says so and still exits with code 0.`,
		Example: `  holdfast lease next --owner me
  holdfast lease next --owner me --kind email --kind fax --limit 10 --ttl 1m --output json
  holdfast lease next --owner me --pid $$ --wait 30s`,
		Args: cobra.NoArgs,
	}
	bindClaimant(cmd, &request.Owner, "incarnation `id` of the owner (default random)")
	cmdline.BindTTL(cmd, &request.TTLMs, "time until the leases expire unless renewed")
	flags := cmd.Flags()
	flags.StringArrayVar(&request.Kinds, "kind", nil, "only processes of this `kind`; may be repeated (default all)")
	flags.IntVar(&request.Limit, "limit", 1, "maximum `number` of processes to claim")
	cmdline.BindMs(flags, &request.WaitMs, "wait", 0, registry.MaxClaimWaitMs*time.Millisecond, "how long to wait for a ready process")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case request.Limit < 1 || request.Limit > registry.MaxClaims:
			return cmdline.Usagef("--limit", "--limit %d is not between 1 and %d", request.Limit, registry.MaxClaims)
		case len(request.Kinds) > registry.MaxClaimKinds:
			return cmdline.Usagef("--kind", "--kind was given %d times, but the maximum is %d", len(request.Kinds), registry.MaxClaimKinds)
		}
		wait := time.Duration(request.WaitMs) * time.Millisecond
		return g.conn.CallsWithin(g.conn.Timeout+wait, func(ctx context.Context, s remote.Server, _ []string) error {
			return g.showClaimed(s.ClaimNext(ctx, request))
		})(cmd, args)
	}
	return cmd
}

// showClaimed prints the claimed processes. An empty list encodes as [].
func (g *group) showClaimed(claimed []registry.ClaimedProcess, err error) error {
	if err != nil {
		return err
	}
	if claimed == nil {
		claimed = []registry.ClaimedProcess{}
	}
	return g.term.Emit(claimed, func(t *ui.Table) {
		if len(claimed) == 0 {
			t.Line("nothing is ready")
		}
		for i := range claimed {
			if i > 0 {
				t.Line("")
			}
			leaseRows(t, &claimed[i].Lease)
			t.Row("kind", claimed[i].Record.Identity.Kind)
			t.Row("attempt", ui.Number(claimed[i].Attempt))
		}
	})
}

type parked struct {
	ProcessID  string           `json:"process_id"`
	LeaseToken string           `json:"lease_token"`
	Parking    registry.Parking `json:"parking"`
}

func (g *group) leasePark() *cobra.Command {
	var token string
	var parking registry.Parking
	cmd := &cobra.Command{
		Use:   "park ID --lease-token TOKEN",
		Short: "Release a lease and suspend the process until a condition is met",
		Long: `Releases the lease with this token and suspends the process: "lease next" skips it until one
of the given conditions is met. A condition that is already met counts. With a stale token
the command succeeds and changes nothing.`,
		Example: `  holdfast lease park hello --lease-token 5f0c --event approved --after-sequence 3
  holdfast lease park hello --lease-token 5f0c --process other --after 1h`,
		Args: cmdline.One("process id"),
	}
	flags := cmd.Flags()
	flags.StringVar(&token, cmdline.LeaseTokenFlag, "", "lease `token`, as printed by lease claim")
	flags.StringArrayVar(&parking.EventTypes, "event", nil, "wait for an event of this `type`; may be repeated")
	flags.Uint64Var(&parking.AfterSequence, "after-sequence", 0, "last event `sequence` already seen; only later events count")
	flags.StringVar(&parking.ProcessID, "process", "", "wait for the process with this `id` to finish")
	cmdline.BindMs(flags, &parking.Until.AfterMs, "after", 0, registry.MaxDelayMs*time.Millisecond, "wait at most this long, for example 1h")
	cmdline.Require(cmd, cmdline.LeaseTokenFlag)
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		if err := s.Park(ctx, registry.ProcessLeaseCompletion{ProcessID: args[0], LeaseToken: token}, parking); err != nil {
			return err
		}
		return g.term.Emit(parked{args[0], token, parking}, func(t *ui.Table) {
			t.Line("the lease on " + ui.OneLine(args[0]) + " is no longer held with this token")
		})
	})
	return cmd
}
