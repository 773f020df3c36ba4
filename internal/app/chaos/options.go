package chaos

import (
	"slices"
	"time"
)

// Options describe a run.
type Options struct {
	// Program is the path of holdfast, which the nodes are started from.
	Program string
	// Worker is the user's command with its arguments. Next, if set, replaces it in a deploy.
	Worker, Next []string
	Copies       int
	SameHost     bool
	// Env is "name=value", for the workers, Submit and Check.
	Env []string
	// The jobs of a round come from the command Submit, or from Jobs.
	Submit []string
	Jobs   []Job
	// Locks tests a program that holds locks instead of running jobs. Submit is then optional, and
	// prepares a round.
	Locks bool
	// Check, if set, is the command that checks the user's own invariant after each round.
	Check []string
	// Faults are the names of the faults to inject, see FaultNames.
	Faults []string
	// No fault begins after Time. Outage is for how long the whole cluster is away.
	Time, Outage time.Duration
	// Patience is how much longer than without faults a job may take, beside the ttl of its lease.
	Patience time.Duration
	Seed     uint64
	Accept   []Acceptance
	// StrictResults makes a result that differs from the baseline a fault instead of a note.
	StrictResults bool
	// Dir gets the report and the logs.
	Dir string
	// Progress gets a line for each round and each fault.
	Progress func(at time.Duration, line string)
}

// The limits of a run.
const (
	MaxCopies = 32
	MaxTime   = 24 * time.Hour
	// MaxJobs is for one round.
	MaxJobs = 20_000
)

// The names of the faults.
const (
	killWorker  = "kill-worker"
	pauseWorker = "pause-worker"
	cutWorker   = "cut-worker"
	deploy      = "deploy"
	killLeader  = "kill-leader"
	killNode    = "kill-node"
	cutLeader   = "cut-leader"
	cutNode     = "cut-node"
	slowNode    = "slow-node"
	outage      = "outage"
	clockJump   = "clock"
	badAnswers  = "bad-answers"
)

// FaultNames returns the names of all faults.
func FaultNames() []string {
	return []string{killWorker, pauseWorker, cutWorker, deploy, killLeader, killNode, cutLeader, cutNode, slowNode, outage, clockJump, badAnswers}
}

func (o *Options) injects(fault string) bool { return slices.Contains(o.Faults, fault) }

// OwnVariables are set by the kit, and Options.Env must not have them.
func OwnVariables() []string {
	return []string{"HOLDFAST_ADDRS", "HOLDFAST_HTTP", "HOLDFAST_EFFECTS", "HOLDFAST_BREAK", "HOLDFAST_MACHINE"}
}
