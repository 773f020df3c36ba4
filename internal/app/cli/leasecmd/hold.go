package leasecmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/app/supervisor"
	"github.com/holdfast-registry/holdfast/internal/core/locks"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

type holdFlags struct {
	owner      registry.LeaseOwnerIdentity
	ttlMs      uint64
	ttl, grace time.Duration
	register   bool
	wait       bool
}

func (g *group) leaseHold() *cobra.Command {
	flags := holdFlags{ttlMs: 30_000}
	cmd := &cobra.Command{
		Use:   "hold ID [flags] -- COMMAND [ARGUMENT...]",
		Short: "Run a command while holding a lease (a distributed lock)",
		Long: `Claims the lease of a process, runs a command, renews the lease while the command runs,
and releases it afterwards. The exit code is the command's own, or 128 plus the number
of the signal that killed it. It is 3 if another owner holds the lease (the command is
not run), and 4 if the lease was lost (the command is terminated).

With --wait, if another owner holds the lease, it waits until it gets the lease, also
across failovers and in no particular order. It exits with 1 if it is interrupted, or
if the cluster is unreachable at the start. --timeout limits each call, not the wait.

The process must be registered. With --register a missing one is created: it serves
only as the name of the lock, and is never dispatched to a worker.

The command receives its lease in HOLDFAST_PROCESS_ID, HOLDFAST_FENCING_TOKEN and
HOLDFAST_LEASE_TOKEN, and the cluster in HOLDFAST_ADDRS and the TLS and token
variables. Signals sent to holdfast are forwarded to it.

If the lease cannot be renewed in time, the command gets SIGTERM, then SIGKILL after the
grace period, which ends before the lease can expire. If a renewal finds the lease gone,
as after "lease release --force", the command is killed at once, without a grace period.
If holdfast itself is killed, the command is killed before the lease expires:

  on Linux           with all of its descendants, including background processes
  on other Unixes    with its process group (see below)
  on other systems   not at all: it keeps running

The command can still outlive its lease if holdfast is suspended, so the resources that
it writes to should check its fencing token. Processes that it starts through systemd
or a container engine are not supervised.

If stdin is not a terminal, the command leads its own process group and signals go to
the whole group. Otherwise it stays in the terminal's group, which receives Ctrl-C
directly. Processes left running after the command exits are not covered by the lease.`,
		Example: `  holdfast lease hold locks/nightly --register -- ./backup.sh
  holdfast lease hold locks/leader --register --wait -- ./scheduler
  holdfast lease hold job-7 --ttl 1m --grace 5s --owner host-a -- ./render.sh --full`,
		Args: cmdline.OneAndCommand("process id", true),
	}
	cmd.Flags().StringVar(&flags.owner.OwnerID, "owner", "", "owner `id` (default the host name)")
	cmd.Flags().StringVar(&flags.owner.IncarnationID, "incarnation", "", "incarnation `id` of the owner; the same incarnation reacquires its own lease (default random)")
	cmdline.BindTTL(cmd, &flags.ttlMs, "how long the lease lasts without renewal")
	cmd.Flags().DurationVar(&flags.grace, "grace", 0, "grace period between SIGTERM and SIGKILL when the lease cannot be renewed (default a sixth of --ttl)")
	cmd.Flags().BoolVar(&flags.register, "register", false, "register the process if it does not exist")
	cmd.Flags().BoolVar(&flags.wait, "wait", false, "wait while another owner holds the lease, instead of exiting with 3")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := flags.complete(cmd); err != nil {
			return err
		}
		return g.conn.WithClient(func(s remote.Server) error { return g.hold(cmd.Context(), s, args[0], flags, args[1:]) })
	}
	return cmd
}

func (f *holdFlags) complete(cmd *cobra.Command) error {
	f.ttl = time.Duration(f.ttlMs) * time.Millisecond
	if !cmd.Flags().Changed("grace") {
		f.grace = f.ttl / 6
	} else if f.grace < 0 || f.grace > f.ttl/2 {
		return cmdline.Usagef("--grace", "--grace %v must be between 0s and half of --ttl %v: use a longer --ttl", f.grace, f.ttl)
	}
	if !cmd.Flags().Changed("incarnation") {
		f.owner.IncarnationID = cmdline.RandomID()
	}
	if f.owner.OwnerID == "" {
		host, err := os.Hostname()
		if err != nil {
			return cmdline.Usagef("--owner", "cannot use the host name as the owner ID: set --owner")
		}
		f.owner.OwnerID = host
	}
	return nil
}

// hold claims the lease, runs the command, and releases the lease.
func (g *group) hold(ctx context.Context, s remote.Server, processID string, flags holdFlags, command []string) error {
	// Before the claim, so that no signal is lost.
	signals := make(chan os.Signal, 16)
	supervisor.NotifySignals(signals)
	defer signal.Stop(signals)

	lease, err := g.acquire(ctx, s, processID, flags, signals)
	var busy *client.BusyError
	if errors.As(err, &busy) {
		return g.showBusy(busy)
	} else if errors.Is(err, registry.ErrNotFound) {
		return fmt.Errorf("%w; pass --register to create it", err)
	} else if err != nil {
		return err
	}
	defer g.releaseLease(ctx, lease)
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("the command was not run: %w", err)
	}

	child, err := supervisor.Start(supervisor.Command{
		Args: command, Env: g.conn.LeaseEnv(lease.Lease()), OwnGroup: !g.term.Interactive(),
		Stdin: g.term.Stdin, Stdout: g.term.Stdout, Stderr: g.term.Stderr,
	})
	if err != nil {
		return err
	}
	code, err := child.Wait(lease, signals)
	if err != nil {
		g.term.Report(err)
		return cmdline.ExitStatus(cmdline.ExitLost)
	}
	return cmdline.ExitStatus(code)
}

// acquire claims the lease. With --wait, it waits only once it has found a holder, so that a wrong
// address is still an error.
func (g *group) acquire(ctx context.Context, s remote.Server, processID string, flags holdFlags, signals chan<- os.Signal) (*client.Lease, error) {
	// The owner carries no liveness information: if this process dies the command may still be
	// running, so no other owner may reclaim the lease before it expires.
	claim := func() (*client.Lease, error) {
		return client.Claim(ctx, s, processID, flags.owner, flags.ttl, client.WithStopTime(flags.grace))
	}
	lease, err := claim()
	// If both calls are rejected, as for an invalid ID, scripts expect the error of the registration.
	if flags.register && (errors.Is(err, registry.ErrNotFound) || retry.Permanent(err)) {
		if err := locks.Register(ctx, s, processID); err != nil {
			return nil, err
		}
		lease, err = claim()
	}
	busy, isBusy := errors.AsType[*client.BusyError](err)
	if !isBusy || !flags.wait {
		return lease, err
	}
	// There is no command to forward signals to, so SIGHUP, for example, ends the wait.
	signal.Stop(signals)
	defer supervisor.NotifySignals(signals)
	g.term.Notice("waiting for the lease, which %q holds", busy.Holder.Owner.OwnerID)
	claimAgain := func() (err error) {
		lease, err = claim()
		if errors.As(err, &busy) {
			return locks.ErrHeld
		}
		return err
	}
	err = locks.Wait(ctx, s, processID, flags.owner.SameIncarnation, claimAgain, func(err error) {
		g.term.Notice("still waiting for the lease: %v", err)
	})
	return lease, err
}

// releaseLease reports an error, but does not fail the command.
func (g *group) releaseLease(ctx context.Context, lease *client.Lease) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), g.conn.Timeout)
	defer cancel()
	// Another cluster has no such lease.
	if err := lease.Release(ctx); err != nil && !errors.Is(err, registry.ErrOtherCluster) {
		g.term.Report(fmt.Errorf("failed to release the lease; it will expire on its own: %w", err))
	}
}

// showBusy writes the holder of the lease to stderr, because stdout belongs to
// the command.
func (g *group) showBusy(busy *client.BusyError) error {
	if g.term.Format == ui.FormatJSON {
		line, err := registry.MarshalJSONText(registry.ProcessLeaseClaimOutcome{Busy: &busy.Holder})
		if err != nil {
			return fmt.Errorf("encode the response: %w", err)
		}
		fmt.Fprintln(g.term.Stderr, string(line))
		return cmdline.ExitStatus(cmdline.ExitBusy)
	}
	g.term.Report(busy)
	return cmdline.ExitStatus(cmdline.ExitBusy)
}
