package cli

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/registry"
)

func (a *app) leaseNext() *cobra.Command {
	request := registry.ClaimNextRequest{TTLMs: 30_000}
	cmd := &cobra.Command{
		Use:   "next --owner OWNER",
		Short: "Take the leases of the oldest processes that are ready",
		Long: `Takes the leases of processes without being told which: the oldest that are ready,
each with a fencing token of its own. Ready is a running process that nobody asked
to abandon, without a live lease or a delay (lease release --retry-after), and
rerunnable, or owner_bound and not started.

With --wait it waits until something is ready. When nothing is, it says so, and the
exit code is 0 all the same. --timeout counts on top of --wait.`,
		Example: `  holdfast lease next --owner me
  holdfast lease next --owner me --kind email --kind fax --limit 10 --ttl 1m --output json
  holdfast lease next --owner me --pid $$ --wait 30s`,
		Args: cobra.NoArgs,
	}
	bindClaimant(cmd, &request.Owner, "the owner's incarnation, an `id` (default random, and shown)")
	bindTTL(cmd, &request.TTLMs, "how long the leases last without a renewal")
	flags := cmd.Flags()
	flags.StringArrayVar(&request.Kinds, "kind", nil, "only processes whose identity has this `kind`; may be given several times (default all)")
	flags.IntVar(&request.Limit, "limit", 1, "at most this `number` of processes")
	bindMs(flags, &request.WaitMs, "wait", 0, registry.MaxClaimWaitMs*time.Millisecond, "how long to wait until something is ready")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case request.Limit < 1 || request.Limit > registry.MaxClaims:
			return wrongUsage("--limit", "--limit %d is not between 1 and %d", request.Limit, registry.MaxClaims)
		case len(request.Kinds) > registry.MaxClaimKinds:
			return wrongUsage("--kind", "--kind is given %d times, and at most %d are allowed", len(request.Kinds), registry.MaxClaimKinds)
		}
		wait := time.Duration(request.WaitMs) * time.Millisecond
		return a.callsWithin(a.timeout+wait, func(ctx context.Context, s server, _ []string) error {
			return a.showClaimed(s.ClaimNext(ctx, request))
		})(cmd, args)
	}
	return cmd
}

// showClaimed writes an empty list as [] in JSON.
func (a *app) showClaimed(claimed []registry.ClaimedProcess, err error) error {
	if err != nil {
		return err
	}
	if claimed == nil {
		claimed = []registry.ClaimedProcess{}
	}
	return a.emit(claimed, func(t *table) {
		if len(claimed) == 0 {
			t.line("nothing is ready")
		}
		for i := range claimed {
			if i > 0 {
				t.line("")
			}
			leaseRows(t, &claimed[i].Lease)
			t.row("kind", claimed[i].Record.Identity.Kind)
			t.row("attempt", number(claimed[i].Attempt))
		}
	})
}
