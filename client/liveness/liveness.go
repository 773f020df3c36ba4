// Package liveness tells whether the holder of a lease has died. It can judge
// only holders on the same host since its last boot. Spec A5 and 5.27.
//
// # Who can be judged
//
// The identity of an owner contains where it runs: a local_process liveness
// with host id, boot id, pid and the start time of the process. Self and Of
// read it from /proc:
//
//   - The host id names the machine, the PID namespace and the time namespace.
//     Containers number their processes independently, so two containers must
//     not look like one host. In two time namespaces the same process has two
//     start times. The machine's part is a digest of /etc/machine-id, or of the
//     host name if there is none. The variable HOLDFAST_MACHINE goes into the digest,
//     so a test can put its workers on different machines.
//   - The boot id comes from the kernel and is new at every boot.
//   - The start time is field 22 of /proc/PID/stat. It tells a process from a
//     later one with the same pid.
//
// If any of this cannot be read (no Linux, no /proc, the /proc of another PID
// namespace), the liveness is opaque, and the owner is never judged dead.
//
// # What counts as death
//
// A holder is dead if no process has its pid, or if the process with its pid
// started at another time. In all other cases the verdict is unknown. A killed
// process whose parent has not waited for it yet (a zombie) still has its pid,
// so it is not judged dead before that.
//
// After a reboot nothing is known about owners from before it. A virtual
// machine that was copied while it ran has the same ids as the copy: the two
// cannot be told apart.
package liveness

import (
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// Judgement is a verdict and its reason.
type Judgement struct {
	Verdict registry.HolderVerdict
	// Reason is a clause for people, such as "process 4711 has ended".
	Reason string
}

// Self returns the liveness of this process; it is opaque if it cannot be read.
func Self() registry.LeaseOwnerLiveness { return lastSelf.read(here(), time.Now()) }

// selfCache saves a worker six reads of /proc for each claim. It forgets after a second, since
// a process that is restored from a checkpoint has another start time.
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

// Of returns the liveness of another process on this host, for a lease that is
// taken for it. It fails if there is no such process.
func Of(pid uint32) (registry.LeaseOwnerLiveness, error) { return here().of(pid) }

// Judge tells whether the holder of a lease has died. It can do so only if the
// holder, the claimant and this process run on the same host and boot. A
// verdict of dead stays true.
func Judge(holder, claimant registry.LeaseOwnerLiveness) Judgement {
	return here().judge(holder, claimant)
}

// host is the machine as this process sees it.
type host struct {
	// root is where the file system is; tests use a prepared folder.
	root string
	// name is the value of HOLDFAST_MACHINE.
	name string
	// pid is the id of this process in its own PID namespace.
	pid uint32
	// gone tells that the kernel knows no process with the pid.
	gone func(pid uint32) bool
}

func here() host {
	return host{root: "/", name: os.Getenv("HOLDFAST_MACHINE"), pid: uint32(os.Getpid()), gone: gone}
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
		return registry.LeaseOwnerLiveness{}, fmt.Errorf("process %d cannot be looked at: %w", pid, err)
	}
	return l, nil
}

func (h host) judge(holder, claimant registry.LeaseOwnerLiveness) Judgement {
	unknown := func(reason string) Judgement { return Judgement{registry.VerdictUnknown, reason} }
	dead := func(reason string) Judgement { return Judgement{registry.VerdictDead, reason} }

	switch {
	case holder.Kind != registry.LivenessLocalProcess:
		return unknown("the holder does not say where it runs")
	case claimant.Kind != registry.LivenessLocalProcess:
		return unknown("the claimant does not say where it runs")
	case !holder.SameHost(claimant):
		return unknown("the holder runs on another host, in another container, or ran before the last boot")
	}
	place, err := h.place()
	if err != nil {
		return unknown(err.Error())
	}
	if !holder.SameHost(place) {
		return unknown("holder and claimant run on another host than the one that judges")
	}
	if holder.ProcessStart == "" || !possible(holder.PID) {
		return unknown("the holder's pid or start time is missing")
	}

	start, err := h.start(holder.PID)
	switch {
	case err == nil && start != holder.ProcessStart:
		return dead(fmt.Sprintf("process %d has ended, and another one has its pid", holder.PID))
	case err == nil:
		return unknown(fmt.Sprintf("process %d is still there", holder.PID))
	case os.IsNotExist(err) && h.gone(holder.PID):
		return dead(fmt.Sprintf("process %d has ended", holder.PID))
	default:
		return unknown(fmt.Sprintf("process %d cannot be looked at: %v", holder.PID, err))
	}
}
