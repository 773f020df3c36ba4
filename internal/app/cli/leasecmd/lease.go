// Package leasecmd has the commands lease and lock.
package leasecmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/client/liveness"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

type group struct {
	term *ui.Terminal
	conn *remote.Connector
}

func Lease(term *ui.Terminal, conn *remote.Connector) *cobra.Command {
	g := &group{term, conn}
	return cmdline.Noun("lease", "Claim, renew, release and inspect fenced leases",
		`A lease gives one owner the right to execute a process, like a distributed lock with a TTL.
Each new lease grant has a higher fencing token than all earlier ones. A write that carries
a lease token and a fencing token applies only while that lease is current.`,
		"  holdfast lease claim hello --owner me --ttl 30s\n  holdfast lease next --owner me\n  holdfast lease get hello",
		g.leaseClaim(), g.leaseNext(), g.leaseReclaim(), g.leaseRenew(), g.leaseRelease(), g.leasePark(), g.leaseGet(), g.leaseList(),
		g.leaseCheck(), g.leaseHold())
}

const (
	pidFlag  = "pid"
	ttlUsage = "time until the lease expires unless renewed, for example 30s"
)

// bindClaimant binds the flags that identify the claimant of a lease. The incarnation defaults to a
// random ID.
func bindClaimant(cmd *cobra.Command, owner *registry.LeaseOwnerIdentity, incarnationUsage string) {
	cmdline.BindOwner(cmd, owner, incarnationUsage)
	owner.IncarnationID = cmdline.RandomID()
	// The CLI's own PID is no useful default, because it exits immediately.
	pid := cmd.Flags().Uint32(pidFlag, 0, "`pid` of the local OS process that holds the lease, such as $$")
	cmd.PreRunE = func(*cobra.Command, []string) (err error) {
		if !cmd.Flags().Changed(pidFlag) {
			return nil
		}
		if owner.Liveness, err = liveness.Of(*pid); errors.Is(err, os.ErrNotExist) {
			err = fmt.Errorf("no process with PID %d on this host", *pid)
		}
		if err != nil {
			return cmdline.Usagef("--"+pidFlag, "--%s: %v", pidFlag, err)
		}
		return nil
	}
}

const ownIncarnation = "incarnation `id` of the owner; reuse it to extend the lease (default random)"

func (g *group) leaseClaim() *cobra.Command {
	var claimant registry.LeaseOwnerIdentity
	var ttlMs uint64
	cmd := &cobra.Command{
		Use:   "claim ID --owner OWNER --ttl DURATION",
		Short: "Acquire the lease on a process",
		Long: `Acquires the lease on a process if it is free, released or expired. If the same owner and
incarnation already hold it, the lease is extended and keeps its fencing token. If another
owner holds it, the command prints the holder and exits with code 3.

--pid ties the lease to a local OS process, so that other claimants on this host can take it
over as soon as that process exits: see "lease reclaim".`,
		Example: `  holdfast lease claim hello --owner me --ttl 30s
  holdfast lease claim hello --owner me --ttl 30s --pid $$
  holdfast lease claim hello --owner me --incarnation i1 --ttl 5m --output json`,
		Args: cmdline.One("process id"),
	}
	bindClaimant(cmd, &claimant, ownIncarnation)
	cmdline.BindTTL(cmd, &ttlMs, ttlUsage)
	cmdline.Require(cmd, "ttl")
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		outcome, err := s.ClaimProcessLease(ctx, args[0], claimant, ttlMs)
		return g.showClaim(outcome, err, "")
	})
	return cmd
}

func (g *group) leaseReclaim() *cobra.Command {
	var claimant registry.LeaseOwnerIdentity
	var ttlMs uint64
	cmd := &cobra.Command{
		Use:   "reclaim ID --owner OWNER --ttl DURATION --pid PID",
		Short: "Take over the lease of a dead holder",
		Long: `Takes over a lease before it expires, if the holder's OS process has exited. This can be
verified only on the same host, in the same container and since the same boot, and only if
the holder claimed with --pid or through the Go client. Otherwise the command prints the
holder and the reason, and exits with code 3. A lease that is not held is simply claimed.

The new lease is tied to --pid, so that it can be reclaimed in turn.`,
		Example: "  holdfast lease reclaim hello --owner me --ttl 30s --pid $$",
		Args:    cmdline.One("process id"),
	}
	bindClaimant(cmd, &claimant, ownIncarnation)
	cmdline.BindTTL(cmd, &ttlMs, ttlUsage)
	cmdline.Require(cmd, "ttl", pidFlag)
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		return g.reclaim(ctx, s, args[0], claimant, ttlMs)
	})
	return cmd
}

// reclaim takes over the lease if its holder is dead. It calls the cluster even if the holder looks
// alive, because only the cluster knows whether the lease is still held.
func (g *group) reclaim(ctx context.Context, s remote.Server, process string, claimant registry.LeaseOwnerIdentity, ttlMs uint64) error {
	observed, err := s.GetProcessLease(onlyShown(ctx, new(registry.AnswerInfo)), process)
	if err != nil {
		return err
	}
	// If the response to an earlier call was lost, a claim returns the same lease.
	if observed == nil || observed.Owner.SameIncarnation(claimant) {
		outcome, err := s.ClaimProcessLease(ctx, process, claimant, ttlMs)
		return g.showClaim(outcome, err, "")
	}
	judged := liveness.Judge(observed.Owner.Liveness, claimant.Liveness)
	outcome, err := s.ReclaimProcessLease(ctx, process, claimant, *observed, judged.Verdict, ttlMs)
	reason := judged.Reason
	if judged.Verdict == registry.VerdictDead {
		reason = "another claimant acquired the lease first"
	}
	return g.showClaim(outcome, err, reason)
}

func (g *group) leaseRenew() *cobra.Command {
	var lease registry.ProcessLease
	var ttlMs uint64
	cmd := &cobra.Command{
		Use:   "renew ID --lease-token TOKEN --fencing-token N --owner OWNER --incarnation INCARNATION --ttl DURATION",
		Short: "Extend a live lease",
		Long: `Extends a live lease so that it expires --ttl from now. The renewal is rejected if the lease
has expired, was released, or has passed to another owner.`,
		Example: "  holdfast lease renew hello --lease-token 5f0c --fencing-token 7 --owner me --incarnation i1 --ttl 30s",
		Args:    cmdline.One("process id"),
	}
	cmdline.BindOwner(cmd, &lease.Owner, "incarnation `id` that claimed the lease")
	cmdline.BindTTL(cmd, &ttlMs, ttlUsage)
	cmdline.BindFenceTo(cmd, &lease.LeaseToken, &lease.FencingToken, "lease `token`, as printed by lease claim")
	cmdline.Require(cmd, "incarnation", "ttl", cmdline.LeaseTokenFlag, cmdline.FencingTokenFlag)
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		lease.ProcessID = args[0]
		renewed, err := s.RenewProcessLease(ctx, lease, ttlMs)
		return g.term.EmitResult(renewed, err, func(t *ui.Table) { leaseRows(t, &renewed) })
	})
	return cmd
}

type released struct {
	ProcessID    string    `json:"process_id"`
	LeaseToken   string    `json:"lease_token"`
	RetryAfterMs uint64    `json:"retry_after_ms,omitempty"`
	Evicted      *eviction `json:"evicted,omitempty"`
}

// eviction is the live lease that --force has found.
type eviction struct {
	OwnerID     string `json:"owner_id"`
	ExpiresAtMs uint64 `json:"expires_at_epoch_ms"`
}

func (g *group) leaseRelease() *cobra.Command {
	var token, failure string
	var retry registry.Retry
	var force bool
	cmd := &cobra.Command{
		Use:   "release ID {--lease-token TOKEN | --force}",
		Short: "Release a lease",
		Long: `Releases the lease with this token, so that the next claimant need not wait for it to expire.
With a stale token the command succeeds and changes nothing.

--retry-after makes "lease next" skip the process for that long; "lease claim" can still
acquire it. --failure counts the attempt as failed; without --retry-after, the backoff of the
process's policy then applies.

--force revokes the lease from its current holder, whose fenced writes are rejected from then
on. The holder learns of that only at its next renewal, so it may keep acting beside its
successor, at most until the lease would have expired. The command prints that time. Give
the reason with --failure; it is stored with the process.`,
		Example: `  holdfast lease release hello --lease-token 5f0c
  holdfast lease release hello --lease-token 5f0c --retry-after 5m
  holdfast lease release hello --lease-token 5f0c --failure 'the mail server is down'
  holdfast lease release hello --force --failure 'its host hangs'`,
		Args: cmdline.One("process id"),
	}
	cmd.Flags().StringVar(&token, cmdline.LeaseTokenFlag, "", "lease `token`, as printed by lease claim")
	cmdline.BindMs(cmd.Flags(), &retry.NotBefore.AfterMs, "retry-after", 0, registry.MaxDelayMs*time.Millisecond, "delay before the process can be dispatched again, for example 5m")
	cmd.Flags().StringVar(&failure, "failure", "", "record the attempt as failed, with this `message`")
	cmd.Flags().BoolVar(&force, "force", false, "release the lease regardless of who holds it")
	cmd.MarkFlagsOneRequired(cmdline.LeaseTokenFlag, "force")
	cmd.MarkFlagsMutuallyExclusive(cmdline.LeaseTokenFlag, "force")
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		if failure != "" {
			retry.Failure = &registry.RunFailure{Code: "failed", Message: failure}
		}
		var evicted *eviction
		var answer registry.AnswerInfo
		if force {
			lease, err := s.GetProcessLease(onlyShown(ctx, &answer), args[0])
			if err != nil {
				return err
			}
			if lease == nil {
				g.noticeSlots(ctx, s, args[0])
			} else {
				token = lease.LeaseToken
			}
			if lease != nil && lease.ExpiresAtMs > answer.ClockMs {
				evicted = &eviction{lease.Owner.OwnerID, lease.ExpiresAtMs}
			}
		}
		var err error
		process := args[0]
		completion := registry.ProcessLeaseCompletion{ProcessID: process, LeaseToken: token}
		if retry == (registry.Retry{}) {
			err = s.CompleteProcessLease(ctx, completion)
		} else {
			err = s.ReleaseForRetry(ctx, completion, retry)
		}
		if err != nil {
			return err
		}
		delay := retry.NotBefore.AfterMs
		return g.term.Emit(released{process, token, delay, evicted}, func(t *ui.Table) {
			t.Line("the lease on " + ui.OneLine(process) + " is no longer held with this token")
			if evicted != nil {
				t.Line(fmt.Sprintf("its holder %q may keep acting until a renewal fails, and without a connection until about %s, in %s",
					evicted.OwnerID, ui.Time(evicted.ExpiresAtMs), ui.Since(answer.ClockMs, evicted.ExpiresAtMs)))
			}
			if delay > 0 {
				t.Line("if the token was current, lease next skips the process for " + (time.Duration(delay) * time.Millisecond).String())
			}
		})
	})
	return cmd
}

func (g *group) leaseGet() *cobra.Command {
	return &cobra.Command{
		Use:   "get ID",
		Short: "Show the current lease on a process",
		Long: `Shows the current lease, even if it has expired: an expired lease remains a valid fence until
the process is claimed again.`,
		Example: "  holdfast lease get hello\n  holdfast lease get hello --output json",
		Args:    cmdline.One("process id"),
		RunE: g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
			var answer registry.AnswerInfo
			lease, err := s.GetProcessLease(onlyShown(ctx, &answer), args[0])
			if lease == nil && err == nil {
				// Distinguish a mistyped ID from a process without a lease.
				_, err = s.GetProcess(registry.WithLargeValues(ctx), args[0])
			}
			return g.term.EmitResult(lease, err, func(t *ui.Table) {
				if lease == nil {
					t.Line("no lease")
					return
				}
				leaseRows(t, lease)
				if answer.ClockMs >= lease.ExpiresAtMs {
					t.Row("state", "expired, not yet claimed by another owner")
				}
			})
		}),
	}
}

// onlyShown returns the context for reading a lease that the command does not wait for. With a view, the
// leader does not take the read for that of a client that polls, and leaves no gap in the lock's queue.
func onlyShown(ctx context.Context, answer *registry.AnswerInfo) context.Context {
	return registry.WithView(registry.WithAnswerInfo(ctx, answer))
}

// showClaim prints the outcome of a claim and selects the exit code for a lease that another owner
// holds. reason explains a failed reclaim.
func (g *group) showClaim(outcome registry.ProcessLeaseClaimOutcome, err error, reason string) error {
	err = g.term.EmitResult(outcome, err, func(t *ui.Table) {
		if outcome.Busy != nil {
			t.Line("busy: the lease is held by")
			leaseRows(t, outcome.Busy)
			t.Fact("not reclaimed", reason)
			return
		}
		leaseRows(t, outcome.Acquired)
	})
	if err == nil && outcome.Busy != nil {
		return cmdline.ExitStatus(cmdline.ExitBusy)
	}
	return err
}

func leaseRows(t *ui.Table, lease *registry.ProcessLease) {
	t.Row("process", lease.ProcessID)
	t.Row("owner", lease.Owner.OwnerID)
	t.Row("incarnation", lease.Owner.IncarnationID)
	t.Row("lease token", lease.LeaseToken)
	t.Row("fencing token", ui.Number(lease.FencingToken))
	t.Row("claimed", ui.Time(lease.ClaimedAtMs))
	t.Row("expires", ui.Time(lease.ExpiresAtMs))
}

func (g *group) leaseCheck() *cobra.Command {
	var fencingToken uint64
	cmd := &cobra.Command{
		Use:   "check ID --fencing-token N",
		Short: "Check whether a fencing token is current",
		Long: `Checks whether a fencing token belongs to the process's current lease, and exits with code 4
if that lease was superseded or released. An expired lease is current until it is claimed again.

The result may be stale by the time it arrives. A resource protected by fencing tokens should
also remember the highest token it has accepted, and reject lower ones.`,
		Example: "  holdfast lease check hello --fencing-token 7\n  holdfast lease check hello --fencing-token 7 --output json",
		Args:    cmdline.One("process id"),
	}
	cmd.Flags().Uint64Var(&fencingToken, cmdline.FencingTokenFlag, 0, "fencing `token` to check")
	cmdline.Require(cmd, cmdline.FencingTokenFlag)
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		status, err := s.CheckFence(ctx, args[0], fencingToken)
		err = g.term.EmitResult(status, err, func(t *ui.Table) {
			t.Row("current", ui.YesNo(status.Current))
			t.Row("live", ui.YesNo(status.Live))
			t.Row("fencing token", ui.Number(status.FencingToken))
			t.Row("lease time left", ui.Number(status.LeaseTimeLeftMs)+" ms")
		})
		if err == nil && !status.Current {
			return cmdline.ExitStatus(cmdline.ExitLost)
		}
		return err
	})
	return cmd
}

func (g *group) leaseList() *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List live leases",
		Long:    "Lists unexpired leases and their owners, ordered by process ID. It reads all unfinished processes, and makes one request per lease.",
		Example: "  holdfast lease list\n  holdfast lease list --output json",
		Args:    cobra.NoArgs,
		RunE: g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) error {
			var answer registry.AnswerInfo
			ctx = onlyShown(ctx, &answer)
			leases := []registry.ProcessLease{}
			for record, err := range registry.Each(ctx, s.ListNonTerminal) {
				if err != nil {
					return err
				}
				if record.View != nil && record.View.Holder == "" {
					continue
				}
				lease, err := s.GetProcessLease(ctx, record.ID)
				if err != nil {
					return err
				}
				if lease != nil && lease.ExpiresAtMs > answer.ClockMs {
					leases = append(leases, *lease)
				}
			}
			return g.term.Emit(leases, func(t *ui.Table) {
				t.Header(len(leases), "no leases", "PROCESS", "OWNER", "FENCING TOKEN", "SINCE", "EXPIRES IN")
				for _, l := range leases {
					t.Row(l.ProcessID, l.Owner.OwnerID, ui.Number(l.FencingToken), ui.Since(l.ClaimedAtMs, answer.ClockMs)+" ago", ui.Since(answer.ClockMs, l.ExpiresAtMs))
				}
			})
		}),
	}
}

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
			claimed, err := s.ClaimNext(ctx, request)
			return g.term.EmitResult(claimed, err, func(t *ui.Table) {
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
		})(cmd, args)
	}
	return cmd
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
		err := s.Park(ctx, registry.ProcessLeaseCompletion{ProcessID: args[0], LeaseToken: token}, parking)
		return g.term.EmitResult(parked{args[0], token, parking}, err, ui.Message("the lease on "+args[0]+" is no longer held with this token"))
	})
	return cmd
}
