package cli

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/client/liveness"
	"github.com/holdfast-registry/holdfast/registry"
)

func (a *app) leaseCommand() *cobra.Command {
	return noun("lease", "Claim, renew, release and inspect fenced leases",
		`A lease gives one owner the right to execute a process, like a distributed lock with a TTL.
Each new lease grant has a higher fencing token than all earlier ones. A write that carries
a lease token and a fencing token applies only while that lease is current.`,
		"  holdfast lease claim hello --owner me --ttl 30s\n  holdfast lease next --owner me\n  holdfast lease get hello",
		a.leaseClaim(), a.leaseNext(), a.leaseReclaim(), a.leaseRenew(), a.leaseRelease(), a.leasePark(), a.leaseGet(), a.leaseList(),
		a.leaseCheck(), a.leaseHold())
}

// bindOwner binds the flags that name the owner of a lease.
func bindOwner(cmd *cobra.Command, owner *registry.LeaseOwnerIdentity, incarnationUsage string) {
	cmd.Flags().StringVar(&owner.OwnerID, "owner", "", "owner `id`")
	cmd.Flags().StringVar(&owner.IncarnationID, "incarnation", "", incarnationUsage)
	require(cmd, "owner")
}

const (
	pidFlag  = "pid"
	ttlUsage = "time until the lease expires unless renewed, for example 30s"
)

// bindClaimant binds the flags that identify the claimant of a lease. The incarnation defaults to a
// random ID.
func bindClaimant(cmd *cobra.Command, owner *registry.LeaseOwnerIdentity, incarnationUsage string) {
	bindOwner(cmd, owner, incarnationUsage)
	// The CLI's own PID is no useful default, because it exits immediately.
	pid := cmd.Flags().Uint32(pidFlag, 0, "`pid` of the local OS process that holds the lease, such as $$")
	cmd.PreRunE = func(*cobra.Command, []string) (err error) {
		if !cmd.Flags().Changed("incarnation") {
			owner.IncarnationID = randomID()
		}
		if !cmd.Flags().Changed(pidFlag) {
			return nil
		}
		if owner.Liveness, err = liveness.Of(*pid); errors.Is(err, os.ErrNotExist) {
			err = fmt.Errorf("no process with PID %d on this host", *pid)
		}
		if err != nil {
			return wrongUsage("--"+pidFlag, "--%s: %v", pidFlag, err)
		}
		return nil
	}
}

const ownIncarnation = "incarnation `id` of the owner; reuse it to extend the lease (default random)"

func (a *app) leaseClaim() *cobra.Command {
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
		Args: one("process id"),
	}
	bindClaimant(cmd, &claimant, ownIncarnation)
	bindTTL(cmd, &ttlMs, ttlUsage)
	require(cmd, "ttl")
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		outcome, err := s.ClaimProcessLease(ctx, args[0], claimant, ttlMs)
		if err != nil {
			return err
		}
		return a.showClaim(outcome, "")
	})
	return cmd
}

func (a *app) leaseReclaim() *cobra.Command {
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
		Args:    one("process id"),
	}
	bindClaimant(cmd, &claimant, ownIncarnation)
	bindTTL(cmd, &ttlMs, ttlUsage)
	require(cmd, "ttl", pidFlag)
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		return a.reclaim(ctx, s, args[0], claimant, ttlMs)
	})
	return cmd
}

// reclaim takes over the lease if its holder is dead. It calls the cluster even if the holder looks
// alive, because only the cluster knows whether the lease is still held.
func (a *app) reclaim(ctx context.Context, s server, process string, claimant registry.LeaseOwnerIdentity, ttlMs uint64) error {
	observed, err := s.GetProcessLease(ctx, process)
	if err != nil {
		return err
	}
	// If the response to an earlier call was lost, a claim returns the same lease.
	if observed == nil || observed.Owner.SameIncarnation(claimant) {
		outcome, err := s.ClaimProcessLease(ctx, process, claimant, ttlMs)
		if err != nil {
			return err
		}
		return a.showClaim(outcome, "")
	}
	judged := liveness.Judge(observed.Owner.Liveness, claimant.Liveness)
	outcome, err := s.ReclaimProcessLease(ctx, process, claimant, *observed, judged.Verdict, ttlMs)
	if err != nil {
		return err
	}
	reason := judged.Reason
	if judged.Verdict == registry.VerdictDead {
		reason = "another claimant acquired the lease first"
	}
	return a.showClaim(outcome, reason)
}

// randomID returns 128 random bits as hex.
func randomID() string {
	var id [16]byte
	_, _ = rand.Read(id[:]) // never fails
	return hex.EncodeToString(id[:])
}

func (a *app) leaseRenew() *cobra.Command {
	var lease registry.ProcessLease
	var ttlMs uint64
	cmd := &cobra.Command{
		Use:   "renew ID --lease-token TOKEN --fencing-token N --owner OWNER --incarnation INCARNATION --ttl DURATION",
		Short: "Extend a live lease",
		Long: `Extends a live lease so that it expires --ttl from now. The renewal is rejected if the lease
has expired, was released, or has passed to another owner.`,
		Example: "  holdfast lease renew hello --lease-token 5f0c --fencing-token 7 --owner me --incarnation i1 --ttl 30s",
		Args:    one("process id"),
	}
	bindOwner(cmd, &lease.Owner, "incarnation `id` that claimed the lease")
	bindTTL(cmd, &ttlMs, ttlUsage)
	bindFenceTo(cmd, &lease.LeaseToken, &lease.FencingToken, "lease `token`, as printed by lease claim")
	require(cmd, "incarnation", "ttl", leaseTokenFlag, fencingTokenFlag)
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		lease.ProcessID = args[0]
		renewed, err := s.RenewProcessLease(ctx, lease, ttlMs)
		if err != nil {
			return err
		}
		return a.emit(renewed, func(t *table) { leaseRows(t, &renewed) })
	})
	return cmd
}

type released struct {
	ProcessID    string `json:"process_id"`
	LeaseToken   string `json:"lease_token"`
	RetryAfterMs uint64 `json:"retry_after_ms,omitempty"`
}

func (a *app) leaseRelease() *cobra.Command {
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
on. Give the reason with --failure; it is stored with the process.`,
		Example: `  holdfast lease release hello --lease-token 5f0c
  holdfast lease release hello --lease-token 5f0c --retry-after 5m
  holdfast lease release hello --lease-token 5f0c --failure 'the mail server is down'
  holdfast lease release hello --force --failure 'its host hangs'`,
		Args: one("process id"),
	}
	cmd.Flags().StringVar(&token, leaseTokenFlag, "", "lease `token`, as printed by lease claim")
	bindMs(cmd.Flags(), &retry.NotBefore.AfterMs, "retry-after", 0, registry.MaxDelayMs*time.Millisecond, "delay before the process can be dispatched again, for example 5m")
	cmd.Flags().StringVar(&failure, "failure", "", "record the attempt as failed, with this `message`")
	cmd.Flags().BoolVar(&force, "force", false, "release the lease regardless of who holds it")
	cmd.MarkFlagsOneRequired(leaseTokenFlag, "force")
	cmd.MarkFlagsMutuallyExclusive(leaseTokenFlag, "force")
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		if failure != "" {
			retry.Failure = &registry.RunFailure{Code: "failed", Message: failure}
		}
		if force {
			lease, err := s.GetProcessLease(ctx, args[0])
			if err != nil {
				return err
			}
			if lease != nil {
				token = lease.LeaseToken
			}
		}
		return a.release(ctx, s, args[0], token, retry)
	})
	return cmd
}

func (a *app) release(ctx context.Context, s server, process, token string, retry registry.Retry) (err error) {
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
	return a.emit(released{process, token, delay}, func(t *table) {
		t.line("the lease on " + oneLine(process) + " is no longer held with this token")
		if delay > 0 {
			t.line("if the token was current, lease next skips the process for " + (time.Duration(delay) * time.Millisecond).String())
		}
	})
}

func (a *app) leaseGet() *cobra.Command {
	return &cobra.Command{
		Use:   "get ID",
		Short: "Show the current lease on a process",
		Long: `Shows the current lease, even if it has expired: an expired lease remains a valid fence until
the process is claimed again.`,
		Example: "  holdfast lease get hello\n  holdfast lease get hello --output json",
		Args:    one("process id"),
		RunE: a.calls(func(ctx context.Context, s server, args []string) error {
			var answer registry.AnswerInfo
			lease, err := s.GetProcessLease(registry.WithAnswerInfo(ctx, &answer), args[0])
			if lease == nil && err == nil {
				// Distinguish a mistyped ID from a process without a lease.
				_, err = s.GetProcess(registry.WithLargeValues(ctx), args[0])
			}
			if err != nil {
				return err
			}
			return a.emit(lease, func(t *table) {
				if lease == nil {
					t.line("no lease")
					return
				}
				leaseRows(t, lease)
				if answer.ClockMs >= lease.ExpiresAtMs {
					t.row("state", "expired, not yet claimed by another owner")
				}
			})
		}),
	}
}

// showClaim prints the outcome of a claim and returns [errBusy] if the lease is held by another
// owner. reason explains a failed reclaim.
func (a *app) showClaim(outcome registry.ProcessLeaseClaimOutcome, reason string) error {
	err := a.emit(outcome, func(t *table) {
		if outcome.Busy != nil {
			t.line("busy: the lease is held by")
			leaseRows(t, outcome.Busy)
			t.fact("not reclaimed", reason)
			return
		}
		leaseRows(t, outcome.Acquired)
	})
	if err == nil && outcome.Busy != nil {
		return errBusy
	}
	return err
}

func leaseRows(t *table, lease *registry.ProcessLease) {
	t.row("process", lease.ProcessID)
	t.row("owner", lease.Owner.OwnerID)
	t.row("incarnation", lease.Owner.IncarnationID)
	t.row("lease token", lease.LeaseToken)
	t.row("fencing token", number(lease.FencingToken))
	t.row("claimed", atTime(lease.ClaimedAtMs))
	t.row("expires", atTime(lease.ExpiresAtMs))
}

func ownerText(owner registry.LeaseOwnerIdentity) string {
	return owner.OwnerID + " (incarnation " + owner.IncarnationID + ")"
}

// errNotHeld selects the exit code for a lost lease. The result is already printed.
var errNotHeld = errors.New("the lease is no longer held")

func (a *app) leaseCheck() *cobra.Command {
	var fencingToken uint64
	cmd := &cobra.Command{
		Use:   "check ID --fencing-token N",
		Short: "Check whether a fencing token is current",
		Long: `Checks whether a fencing token belongs to the process's current lease, and exits with code 4
if that lease was superseded or released. An expired lease is current until it is claimed again.

The result may be stale by the time it arrives. A resource protected by fencing tokens should
also remember the highest token it has accepted, and reject lower ones.`,
		Example: "  holdfast lease check hello --fencing-token 7\n  holdfast lease check hello --fencing-token 7 --output json",
		Args:    one("process id"),
	}
	cmd.Flags().Uint64Var(&fencingToken, fencingTokenFlag, 0, "fencing `token` to check")
	require(cmd, fencingTokenFlag)
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		status, err := s.CheckFence(ctx, args[0], fencingToken)
		if err != nil {
			return err
		}
		err = a.emit(status, func(t *table) {
			t.row("current", yesNo(status.Current))
			t.row("live", yesNo(status.Live))
			t.row("fencing token", number(status.FencingToken))
			t.row("lease time left", number(status.LeaseTimeLeftMs)+" ms")
		})
		if err == nil && !status.Current {
			return errNotHeld
		}
		return err
	})
	return cmd
}

func (a *app) leaseList() *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List live leases",
		Long:    "Lists unexpired leases and their owners, ordered by process ID. It makes one request per unfinished process, so it is slow when there are many.",
		Example: "  holdfast lease list\n  holdfast lease list --output json",
		Args:    cobra.NoArgs,
		RunE: a.calls(func(ctx context.Context, s server, _ []string) error {
			var answer registry.AnswerInfo
			ctx = registry.WithAnswerInfo(ctx, &answer)
			leases := []registry.ProcessLease{}
			for record, err := range registry.Each(ctx, s.ListNonTerminal) {
				if err != nil {
					return err
				}
				lease, err := s.GetProcessLease(ctx, record.ID)
				if err != nil {
					return err
				}
				if lease != nil && lease.ExpiresAtMs > answer.ClockMs {
					leases = append(leases, *lease)
				}
			}
			return a.emit(leases, func(t *table) {
				if len(leases) == 0 {
					t.line("no leases")
					return
				}
				t.row("PROCESS", "OWNER", "FENCING TOKEN", "SINCE", "EXPIRES IN")
				for _, l := range leases {
					t.row(l.ProcessID, l.Owner.OwnerID, number(l.FencingToken), since(l.ClaimedAtMs, answer.ClockMs)+" ago", since(answer.ClockMs, l.ExpiresAtMs))
				}
			})
		}),
	}
}
