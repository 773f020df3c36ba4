package leasecmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/app/supervisor"
	"github.com/holdfast-registry/holdfast/internal/core/locks"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

type holdFlags struct {
	owner registry.LeaseOwnerIdentity
	// ownIncarnation means that the user has chosen the incarnation.
	ownIncarnation bool
	ttlMs          uint64
	ttl, grace     time.Duration
	register       bool
	kind           string
	temporary      bool
	permanent      bool
	slots          uint32
	wait           bool
	maxWait        time.Duration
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

With --wait, if another owner holds the lease, it waits for its turn, first come first
served, also across failovers. It exits with 1 if it is interrupted, or if the cluster
is unreachable at the start. --max-wait limits the wait, and then the exit code is 3.
--timeout limits each call, not the wait. A lock is not reentrant: a nested "lease hold"
that would wait forever for the commands around it exits with 1.

The process must be registered. With --register a missing one is created: it serves
only as the name of the lock, and is never dispatched to a worker. The cluster deletes
such a lock once it has been free for 10 s, unless it was created with --permanent.

With --slots, up to that many commands run at a time. Each holds the lock ID/slot-N,
and receives N, from 0, in HOLDFAST_SLOT. Fencing tokens compare only within a slot.
No command shares the ID with more holders than its own --slots allows, by default one.

The command receives its lease in HOLDFAST_PROCESS_ID, HOLDFAST_FENCING_TOKEN and
HOLDFAST_LEASE_TOKEN, and the cluster in HOLDFAST_ADDRS and the TLS and token
variables. Signals sent to holdfast are forwarded to it. If SIGHUP or SIGINT is ignored
at the start, as under nohup, both keep ignoring it.

If the lease cannot be renewed in time, the command gets SIGTERM, then SIGKILL after the
grace period, which ends before the lease can expire. If a renewal finds the lease gone,
as after "lease release --force", the command is killed at once, without a grace period.
If holdfast itself is killed, or stays suspended as after Ctrl-Z, the command is killed
before the lease expires:

  on Linux           with all of its descendants, including background processes
  on other Unixes    with its process group (see below)
  on other systems   not at all: it keeps running

The command can still outlive its lease if the machine is suspended, so the resources
that it writes to should check its fencing token. Processes that it starts through systemd
or a container engine are not supervised.

If stdin is a terminal, or on Linux if holdfast starts in a terminal's foreground, the
command stays in holdfast's process group, and gets SIGINT and SIGQUIT only through that
group, as from Ctrl-C. Otherwise it leads its own. Signals also go to the command's
descendants, and the lease is then held until they have exited too. Without a signal,
processes left running after the command exits are not covered by the lease.`,
		Example: `  holdfast lease hold locks/nightly --register -- ./backup.sh
  holdfast lease hold locks/leader --register --wait -- ./scheduler
  holdfast lease hold locks/order-42 --register --max-wait 10s -- ./ship.sh 42
  holdfast lease hold locks/gpus --slots 4 --wait -- ./train.sh
  holdfast lease hold job-7 --ttl 1m --grace 5s --owner host-a -- ./render.sh --full`,
		Args: cmdline.OneAndCommand("process id", true),
	}
	cmd.Flags().StringVar(&flags.owner.OwnerID, "owner", "", "owner `id`, which observers see (default the host name)")
	cmd.Flags().StringVar(&flags.owner.IncarnationID, "incarnation", "", "incarnation `id` of the owner; the same incarnation reacquires its own lease (default random)")
	cmdline.BindTTL(cmd, &flags.ttlMs, "how long the lease lasts without renewal")
	cmd.Flags().DurationVar(&flags.grace, "grace", 0, "grace period between SIGTERM and SIGKILL when the lease cannot be renewed (default a sixth of --ttl)")
	cmd.Flags().BoolVar(&flags.register, "register", false, "create a temporary lock if the process does not exist")
	cmd.Flags().BoolVar(&flags.wait, "wait", false, "wait while another owner holds the lease, instead of exiting with 3")
	cmd.Flags().DurationVar(&flags.maxWait, "max-wait", 0, "wait at most this long, for example 1m; implies --wait")
	cmd.Flags().BoolVar(&flags.temporary, "temporary", false, "create a missing lock that is deleted when it is free, as --register does")
	cmd.Flags().BoolVar(&flags.permanent, "permanent", false, "create a missing lock that stays registered when it is free; implies --register")
	cmd.MarkFlagsMutuallyExclusive("temporary", "permanent")
	cmd.Flags().StringVar(&flags.kind, "kind", "", "create a missing lock with this `kind`, for a token that is limited to kinds; implies --register")
	cmd.Flags().Uint32Var(&flags.slots, "slots", 0, "hold one of this `number` of slots (a semaphore); implies --register")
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
	switch {
	case cmd.Flags().Changed("slots") && (f.slots < 1 || f.slots > registry.MaxLockSlots):
		return cmdline.Usagef("--slots", "--slots %d is not between 1 and %d", f.slots, registry.MaxLockSlots)
	case f.maxWait < 0:
		return cmdline.Usagef("--max-wait", "--max-wait %v is negative: use 0s to try once", f.maxWait)
	case cmd.Flags().Changed("max-wait"):
		f.wait = true
	case f.wait:
		f.maxWait = locks.NoLimit
	}
	f.register = f.register || f.temporary || f.permanent || f.kind != "" || f.slots > 0
	f.ownIncarnation = cmd.Flags().Changed("incarnation")
	if !f.ownIncarnation {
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
	code := 0
	// After the release.
	defer func() {
		if code == 128+int(syscall.SIGINT) && ctx.Err() != nil {
			dieFromInterrupt()
		}
	}()
	supervisor.RestoreIgnoredSignals()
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
		Args: command, Env: g.commandEnv(processID, flags.slots, lease.Lease()),
		OwnGroup: !g.term.Interactive() && !inForeground(), Lease: lease, StopTime: flags.grace,
		Stdin: g.term.Stdin, Stdout: g.term.Stdout, Stderr: g.term.Stderr,
	})
	if err == nil {
		code, err = child.Wait(signals)
	} else if lease.Err() == nil {
		return err
	}
	if err != nil {
		g.term.Report(err)
		return cmdline.ExitStatus(cmdline.ExitLost)
	}
	return cmdline.ExitStatus(code)
}

// dieFromInterrupt makes a calling shell end its loop or script, which the exit code 130 would not.
func dieFromInterrupt() {
	signal.Reset(os.Interrupt)
	if self, err := os.FindProcess(os.Getpid()); err == nil && self.Signal(os.Interrupt) == nil {
		time.Sleep(time.Second) // another thread may receive the signal
	}
}

// inForeground reports whether a command in this process's group can read /dev/tty, as ssh and sudo do.
// It is false without Linux's /proc, where the guard needs a separate group to find the descendants.
func inForeground() bool {
	stat, _ := os.ReadFile("/proc/self/stat")
	const pgrp, tpgid = 2, 5 // among the fields after the name, which is in parentheses
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	return len(fields) > tpgid && bytes.Equal(fields[pgrp], fields[tpgid])
}

// commandEnv returns the variables of the command, which replace those of an enclosing `lease hold`.
func (g *group) commandEnv(name string, slots uint32, lease registry.ProcessLease) []string {
	holds := append(enclosingHolds(), locks.NewHold(name, slots, lease))
	env := append(g.conn.LeaseEnv(lease), holdsVariable+"="+ui.JSON(holds))
	if slots == 0 {
		_ = os.Unsetenv("HOLDFAST_SLOT") // the name is valid
		return env
	}
	_, slot, _ := rules.ParseSlotID(lease.ProcessID)
	return append(env, "HOLDFAST_SLOT="+strconv.Itoa(slot))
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
