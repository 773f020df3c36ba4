package history

import (
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// The limit keys of steps. Each has one limit, which never changes.
const (
	// SlotKey has a concurrency of StepSlots.
	SlotKey   = "gpu"
	StepSlots = 2
	// RateKey allows StepStarts in a StepWindow.
	RateKey    = "search"
	StepStarts = 4
	// UnitKey allows StepUnits of Unit in a StepWindow. Budgets count the same unit.
	UnitKey   = "model"
	StepUnits = 100
	Unit      = "tokens"

	StepWindow = time.Second
)

// StepKeys returns the limit keys of steps.
func StepKeys() []string { return []string{SlotKey, RateKey, UnitKey} }

// UnitsIn returns the amount of [Unit] in a list.
func UnitsIn(amounts []registry.Amount) uint64 {
	for _, amount := range amounts {
		if amount.Unit == Unit {
			return amount.Value
		}
	}
	return 0
}

// MeteredPlan is the input of a job whose steps need permits. It spawns its children, runs its steps
// in parallel, and awaits the children that are not detached.
type MeteredPlan struct {
	// Name is unique. That of a root is also its ID.
	Name string `json:"name"`
	// Budget is the job's own budget, or 0. With Wait, the harness raises it when it is exhausted.
	Budget uint64 `json:"budget,omitempty"`
	Wait   bool   `json:"wait,omitempty"`
	// Budgets names the jobs whose budgets this job shares.
	Budgets  []string `json:"budgets"`
	Detached bool     `json:"detached,omitempty"`
	// Lends gives the job itself the SlotKey, which its steps then borrow.
	Lends    bool          `json:"lends,omitempty"`
	Steps    []MeteredStep `json:"steps,omitempty"`
	Children []MeteredPlan `json:"children,omitempty"`
}

// MeteredStep is a step that calls a provider.
type MeteredStep struct {
	Keys     []string `json:"keys,omitempty"`
	Estimate uint64   `json:"estimate"`
	Once     bool     `json:"once,omitempty"`
}

// ProviderCall is the effect of one run of a [MeteredStep], counted outside the cluster.
type ProviderCall struct {
	// Job is the name in the plan, and Token the fencing token of the attempt.
	Job      string   `json:"job"`
	Step     string   `json:"step"`
	Token    uint64   `json:"token"`
	Keys     []string `json:"keys,omitempty"`
	Budgets  []string `json:"budgets"`
	Once     bool     `json:"once,omitempty"`
	Estimate uint64   `json:"estimate"`
	// Used is at most the estimate, so nothing excuses an overdrawn budget.
	Used uint64 `json:"used"`
	// The permit was granted between AskedNs and BeganNs.
	AskedNs int64 `json:"asked_ns"`
	BeganNs int64 `json:"began_ns"`
	// HeldNs is the last time in the call at which the attempt trusted its lease, or 0.
	HeldNs int64 `json:"held_ns"`
	// Ended means that the call ran to its end, and the lease was still trusted then.
	Ended bool `json:"ended,omitempty"`
}

// Has reports whether the step has a limit key.
func (c ProviderCall) Has(key string) bool { return slices.Contains(c.Keys, key) }

// HeldAt reports whether the call was certainly running under its lease at a time.
func (c ProviderCall) HeldAt(atNs int64) bool { return c.BeganNs <= atNs && atNs <= c.HeldNs }

// Denial is a step that failed with budget_exhausted or outcome_unknown.
type Denial struct {
	Job     string   `json:"job"`
	Step    string   `json:"step"`
	Code    string   `json:"code"`
	Budgets []string `json:"budgets"`
	// Needed is its estimate.
	Needed uint64 `json:"needed"`
	AtNs   int64  `json:"at_ns"`
}

// KeyReading is what the cluster reported of one of the [StepKeys].
type KeyReading struct {
	Key  string `json:"key"`
	AtNs int64  `json:"at_ns"`
	// Final means that no worker was left, and all jobs should have finished.
	Final bool `json:"final,omitempty"`
	// Slots counts jobs and steps. Starts and Units are those in the current window.
	Slots  uint64 `json:"slots,omitempty"`
	Starts uint64 `json:"starts,omitempty"`
	Units  uint64 `json:"units,omitempty"`
	// Running and Waiting count steps.
	Running uint64 `json:"running,omitempty"`
	Waiting uint64 `json:"waiting,omitempty"`
}

// Raise is an addition to a budget, which was first sent at InvokeNs.
type Raise struct {
	Amount   uint64 `json:"amount"`
	InvokeNs int64  `json:"invoke_ns"`
	// Acknowledged is false if its outcome is unknown.
	Acknowledged bool `json:"acknowledged,omitempty"`
}

// MeteredJob is a job of a [MeteredPlan] at the end of the run.
type MeteredJob struct {
	Name    string   `json:"name"`
	Budgets []string `json:"budgets"`
	// Problem describes a job that does not exist, or has not completed.
	Problem string `json:"problem,omitempty"`
	// Charged is the usage of its own steps.
	Charged uint64 `json:"charged"`
	// Budget is nil unless the job has one of its own.
	Budget *BudgetEnd `json:"budget,omitempty"`
}

// BudgetEnd is a budget at the end of the run.
type BudgetEnd struct {
	// Initial, Wait and Raises are what the harness asked for.
	Initial uint64  `json:"initial"`
	Wait    bool    `json:"wait,omitempty"`
	Raises  []Raise `json:"raises,omitempty"`
	// Total, Spent and Reserved are what the cluster reported.
	Total    uint64 `json:"total"`
	Spent    uint64 `json:"spent"`
	Reserved uint64 `json:"reserved"`
}

// Metering is what is known of the steps under limits and budgets.
type Metering struct {
	Calls    []ProviderCall `json:"calls,omitempty"`
	Denials  []Denial       `json:"denials,omitempty"`
	Readings []KeyReading   `json:"readings,omitempty"`
	Jobs     []MeteredJob   `json:"jobs,omitempty"`
}

// Metering adds to what is known of the steps under limits and budgets.
func (r *Recorder) Metering(m Metering) { r.work(line{Type: typeMetering, Metering: &m}) }

func (m *Metering) add(more *Metering) {
	m.Calls = append(m.Calls, more.Calls...)
	m.Denials = append(m.Denials, more.Denials...)
	m.Readings = append(m.Readings, more.Readings...)
	m.Jobs = append(m.Jobs, more.Jobs...)
}
