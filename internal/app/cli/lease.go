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
	return noun("lease", "Claim, reclaim, renew, release and look at leases",
		`A lease says who may execute a process now. Every new grant has a greater fencing
token than all before it; writes that carry the token and fencing token of a
lease apply only while it is the current one.`,
		"  holdfast lease claim hello --owner me --ttl 30s\n  holdfast lease next --owner me\n  holdfast lease get hello",
		a.leaseClaim(), a.leaseNext(), a.leaseReclaim(), a.leaseRenew(), a.leaseRelease(), a.leasePark(), a.leaseGet(), a.leaseList(),
		a.leaseCheck(), a.leaseHold())
}

// bindOwner binds the flags that name the owner of a lease.
func bindOwner(cmd *cobra.Command, owner *registry.LeaseOwnerIdentity, incarnationUsage string) {
	cmd.Flags().StringVar(&owner.OwnerID, "owner", "", "the owner's `id`")
	cmd.Flags().StringVar(&owner.IncarnationID, "incarnation", "", incarnationUsage)
	require(cmd, "owner")
}

const (
	pidFlag  = "pid"
	ttlUsage = "how long the lease lasts without a renewal, for example 30s"
)

// bindClaimant binds the flags that name the owner of a lease to claim. The incarnation is
// random if none was given.
func bindClaimant(cmd *cobra.Command, owner *registry.LeaseOwnerIdentity, incarnationUsage string) {
	bindOwner(cmd, owner, incarnationUsage)
	// It is never the process of this program, which ends at once.
	pid := cmd.Flags().Uint32(pidFlag, 0, "the process of this host that the lease is for, a `number` such as $$")
	cmd.PreRunE = func(*cobra.Command, []string) (err error) {
		if !cmd.Flags().Changed("incarnation") {
			owner.IncarnationID = randomID()
		}
		if !cmd.Flags().Changed(pidFlag) {
			return nil
		}
		if owner.Liveness, err = liveness.Of(*pid); errors.Is(err, os.ErrNotExist) {
			err = fmt.Errorf("there is no process %d on this host", *pid)
		}
		if err != nil {
			return wrongUsage("--"+pidFlag, "--%s: %v", pidFlag, err)
		}
		return nil
	}
}

const ownIncarnation = "the owner's incarnation, an `id`; the same one extends its lease (default random, and shown)"

func (a *app) leaseClaim() *cobra.Command {
	var claimant registry.LeaseOwnerIdentity
	var ttlMs uint64
	cmd := &cobra.Command{
		Use:   "claim ID --owner OWNER --ttl TIME",
		Short: "Take the lease of a process",
		Long: `Takes the lease of a process if it is free, released or expired. The owner that
already holds it, under the same incarnation, extends it and keeps its fencing
token. If somebody else holds it, the holder is shown and the exit code is 3.

With --pid the lease also says which process of this host it is for, so that
others here can take it over as soon as that process has ended: see lease reclaim.`,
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
		Use:   "reclaim ID --owner OWNER --ttl TIME --pid PID",
		Short: "Take over the lease of a holder that has died",
		Long: `Takes the lease of a process away from a holder whose own process has ended, before
the lease does. That can be seen only where the holder ran: on the same host, in
the same container and since the same boot, and only if it claimed with --pid or
through the Go client. Every other holder keeps its lease: it is shown, with the
reason, and the exit code is 3. A lease that nobody holds is claimed.

The lease is for the process that --pid names, so that it can be taken over in
turn.`,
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

// reclaim takes the lease if its holder is dead. It asks the cluster in any
// case, because only that knows whether somebody holds the lease now.
func (a *app) reclaim(ctx context.Context, s server, process string, claimant registry.LeaseOwnerIdentity, ttlMs uint64) error {
	observed, err := s.GetProcessLease(ctx, process)
	if err != nil {
		return err
	}
	// If the answer to an earlier call was lost, a claim returns the same lease.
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
		reason = "somebody else was faster"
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
		Use:   "renew ID --lease-token TOKEN --fencing-token N --owner OWNER --incarnation INCARNATION --ttl TIME",
		Short: "Extend a lease that is still held",
		Long: `Extends a live lease from now by the ttl. It is refused once the lease has
expired or was released, or somebody else has the process.`,
		Example: "  holdfast lease renew hello --lease-token 5f0c --fencing-token 7 --owner me --incarnation i1 --ttl 30s",
		Args:    one("process id"),
	}
	bindOwner(cmd, &lease.Owner, "the owner's incarnation, an `id`, as claimed")
	bindTTL(cmd, &ttlMs, ttlUsage)
	bindFenceTo(cmd, &lease.LeaseToken, &lease.FencingToken, "the lease's `token`, as lease claim showed it")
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
		Short: "Give a lease back",
		Long: `Releases the lease with this token, so that the next claim need not wait for its
end. A token that is not the current one changes nothing, and is no error.

With --retry-after the process is left alone by lease next for so long. A lease
claim may still have it. With --failure the attempt counts as failed, and without
--retry-after the process waits for the backoff of its policy.

With --force the lease is taken from whoever has it: his writes are refused from then
on. Say why by --failure; it is kept with the process.`,
		Example: `  holdfast lease release hello --lease-token 5f0c
  holdfast lease release hello --lease-token 5f0c --retry-after 5m
  holdfast lease release hello --lease-token 5f0c --failure 'the mail server is down'
  holdfast lease release hello --force --failure 'its host hangs'`,
		Args: one("process id"),
	}
	cmd.Flags().StringVar(&token, leaseTokenFlag, "", "the lease's `token`, as lease claim showed it")
	bindMs(cmd.Flags(), &retry.NotBefore.AfterMs, "retry-after", 0, registry.MaxDelayMs*time.Millisecond, "for how long lease next is not to hand the process out, for example 5m")
	cmd.Flags().StringVar(&failure, "failure", "", "why the attempt failed, a `text`")
	cmd.Flags().BoolVar(&force, "force", false, "whoever has the lease")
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
		t.line("no lease of " + oneLine(process) + " has this token any more")
		if delay > 0 {
			t.line("if it was the current one, lease next leaves the process alone for " + (time.Duration(delay) * time.Millisecond).String())
		}
	})
}

func (a *app) leaseGet() *cobra.Command {
	return &cobra.Command{
		Use:   "get ID",
		Short: "Show who holds the lease of a process",
		Long: `Shows the lease that is held, expired or not: until somebody else claims it, an
expired lease still passes as a fence.`,
		Example: "  holdfast lease get hello\n  holdfast lease get hello --output json",
		Args:    one("process id"),
		RunE: a.calls(func(ctx context.Context, s server, args []string) error {
			var answer registry.AnswerInfo
			lease, err := s.GetProcessLease(registry.WithAnswerInfo(ctx, &answer), args[0])
			if lease == nil && err == nil {
				// A typo is no process without a lease.
				_, err = s.GetProcess(ctx, args[0])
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
					t.row("state", "expired, and not yet taken by anybody else")
				}
			})
		}),
	}
}

// showClaim writes the outcome of a claim, and sets the exit code if the lease
// is busy. reason is why a reclaim failed.
func (a *app) showClaim(outcome registry.ProcessLeaseClaimOutcome, reason string) error {
	err := a.emit(outcome, func(t *table) {
		if outcome.Busy != nil {
			t.line("busy: the lease is held by")
			leaseRows(t, outcome.Busy)
			t.fact("not dead", reason)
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

// errNotHeld sets the exit code of a lost lease. The answer is already written.
var errNotHeld = errors.New("the lease is not held any more")

func (a *app) leaseCheck() *cobra.Command {
	var fencingToken uint64
	cmd := &cobra.Command{
		Use:   "check ID --fencing-token N",
		Short: "Tell whether a fencing token is the current one",
		Long: `Tells whether a fencing token is that of the lease which the process has: neither
superseded nor released. If not, the exit code is 4. An expired lease that nobody
has taken is still current.

The answer may be old when it arrives. A resource that guards itself by fencing
tokens also remembers the greatest that it let through, and refuses smaller ones.`,
		Example: "  holdfast lease check hello --fencing-token 7\n  holdfast lease check hello --fencing-token 7 --output json",
		Args:    one("process id"),
	}
	cmd.Flags().Uint64Var(&fencingToken, fencingTokenFlag, 0, "the fencing token to check, a `number`")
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
