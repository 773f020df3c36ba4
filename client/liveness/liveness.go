// Package liveness is a local failure detector: it proves that the holder of a lease is dead, so
// that the lease can be taken over before it expires. It works only for holders on the same host,
// since its last boot. Spec A5 and 5.27.
//
// # Process identity
//
// An owner's identity says where it runs: a local_process liveness with a host ID, a boot ID, a PID
// and the process's start time. [Self] and [Of] read it from /proc:
//   - The host ID identifies the machine, the PID namespace and the time namespace. Containers
//     assign PIDs independently, so two containers must not look like one host, and a process has a
//     different start time in each time namespace. The machine is a digest of /etc/machine-id, or
//     of the hostname if that is missing. HOLDFAST_MACHINE is mixed into the digest, so that tests
//     can simulate separate machines.
//   - The boot ID comes from the kernel and changes at every boot.
//   - The start time is field 22 of /proc/PID/task/PID/stat. It guards against PID reuse.
//
// If any of this is unavailable (not Linux, no /proc, or the /proc of another PID namespace), the
// liveness is opaque, and the owner is never considered dead.
//
// # When a holder is dead
//
// A holder is dead if no process has its PID, or if the process with its PID has a different start
// time. In every other case the verdict is unknown. A zombie still has its PID, so a killed process
// is not considered dead until its parent has reaped it.
//
// Nothing is known about owners from before a reboot. A virtual machine that was cloned while
// running has the same IDs as its clone, and the two cannot be told apart.
package liveness

import (
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/simhook"
	"github.com/holdfast-registry/holdfast/registry"
)

// Judgement is the result of [Judge]: a verdict and its reason.
type Judgement struct {
	Verdict registry.HolderVerdict
	// Reason is a human-readable clause, such as "process 4711 has exited".
	Reason string
}

// Self returns the liveness of the calling process, or an opaque liveness if that is unavailable.
func Self() registry.LeaseOwnerLiveness { return lastSelf.read(here(), time.Now()) }

// selfCache saves a worker six reads of /proc per claim. It expires after a second, because a
// process that is restored from a checkpoint has a new start time.
type selfCache struct {
	mu       sync.Mutex
	liveness registry.LeaseOwnerLiveness
	until    time.Time
}

var lastSelf selfCache

func (c *selfCache) read(h host, now time.Time) registry.LeaseOwnerLiveness {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.liveness.Kind != registry.LivenessLocalProcess || !now.Before(c.until) {
		c.liveness, c.until = h.self(), now.Add(time.Second)
	}
	return c.liveness
}

// Of returns the liveness of another process on this host, for a lease that is acquired on its
// behalf. It returns an error if there is no such process.
func Of(pid uint32) (registry.LeaseOwnerLiveness, error) { return here().of(pid) }

// Judge reports whether the holder of a lease is dead. The verdict is unknown unless the holder,
// the claimant and the calling process share a host and a boot. A verdict of dead is final.
func Judge(holder, claimant registry.LeaseOwnerLiveness) Judgement {
	return here().judge(holder, claimant)
}

// host is the machine as this process sees it.
type host struct {
	// root is the root of the file system; tests use a prepared directory.
	root string
	// name is the value of HOLDFAST_MACHINE.
	name string
	// pid is the id of this process in its own PID namespace.
	pid uint32
	// gone reports whether the kernel has no process with the PID.
	gone func(pid uint32) bool
}

func here() host {
	return host{root: simhook.Root, name: os.Getenv("HOLDFAST_MACHINE"), pid: uint32(os.Getpid()), gone: gone}
}

func (h host) self() registry.LeaseOwnerLiveness {
	l, err := h.of(h.pid)
	if err != nil {
		return registry.LeaseOwnerLiveness{Kind: registry.LivenessOpaque}
	}
	return l
}

func (h host) of(pid uint32) (registry.LeaseOwnerLiveness, error) {
	l, err := h.place()
	if err != nil {
		return l, err
	}
	l.PID = pid
	if l.ProcessStart, err = h.start(pid); err != nil {
		return registry.LeaseOwnerLiveness{}, fmt.Errorf("cannot inspect process %d: %w", pid, err)
	}
	return l, nil
}

func (h host) judge(holder, claimant registry.LeaseOwnerLiveness) Judgement {
	unknown := func(reason string) Judgement { return Judgement{registry.VerdictUnknown, reason} }
	dead := func(reason string) Judgement { return Judgement{registry.VerdictDead, reason} }

	switch {
	case holder.Kind != registry.LivenessLocalProcess:
		return unknown("the holder has no liveness information")
	case claimant.Kind != registry.LivenessLocalProcess:
		return unknown("the claimant has no liveness information")
	case !holder.SameHost(claimant):
		return unknown("the holder runs on another host, in another container, or ran before the last boot")
	}
	place, err := h.place()
	if err != nil {
		return unknown(err.Error())
	}
	if !holder.SameHost(place) {
		return unknown("the holder and the claimant run on another host than this process")
	}
	if holder.ProcessStart == "" || !possible(holder.PID) {
		return unknown("the holder's pid or start time is missing")
	}

	start, err := h.start(holder.PID)
	switch {
	case err == nil && start != holder.ProcessStart:
		return dead(fmt.Sprintf("process %d has exited, and its pid was reused", holder.PID))
	case err == nil:
		return unknown(fmt.Sprintf("process %d still exists", holder.PID))
	case os.IsNotExist(err) && h.gone(holder.PID):
		return dead(fmt.Sprintf("process %d has exited", holder.PID))
	default:
		return unknown(fmt.Sprintf("cannot inspect process %d: %v", holder.PID, err))
	}
}
