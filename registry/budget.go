package registry

// Bounds on amounts.
const (
	// MaxUnits is how many units a budget, an estimate or the usage of a step can have, and how many
	// unit rates a limit can have.
	MaxUnits     = 8
	MaxUnitBytes = 32
	// MaxAmount is the largest whole number that every JSON parser keeps exact. Sums saturate at it.
	MaxAmount = 1<<53 - 1
)

// Amount is a quantity of a unit that the application names, such as "tokens". A unit has ASCII letters,
// digits, '_', '-' and '.', and begins with a letter. Lists of amounts are sorted by unit.
type Amount struct {
	Unit  string `codec:"1,omitempty,format=4"`
	Value uint64 `codec:"2,omitempty,format=4"`
}

// Budget caps what the steps of a job and of its descendants spend. One without amounts is no budget.
type Budget struct {
	Amounts []Amount `codec:"1,omitempty,format=4" form:"amounts,omitempty"`
	// Wait makes a step that exhausts the budget wait for [Permits.RaiseBudget] instead of failing.
	Wait bool `codec:"2,omitempty,format=4" form:"wait,omitempty"`
	// Cancel cancels the job as soon as reported usage overdraws the budget. Without Cancel or Wait, the
	// next charge does.
	Cancel bool `codec:"3,omitempty,format=5" form:"cancel,omitempty"`
	// Locked lets only an operator raise the budget.
	Locked bool `codec:"4,omitempty,format=5" form:"locked,omitempty"`
}

// BudgetStatus is the current state of a [Budget]. Its three lists have the same units.
type BudgetStatus struct {
	// ProcessID is the job that was given the budget. It may have been deleted.
	ProcessID string `form:"process_id"`
	// Total includes what has been added. Reserved is the sum of the estimates that are not settled yet.
	Total    []Amount `form:"total,omitempty"`
	Spent    []Amount `form:"spent,omitempty"`
	Reserved []Amount `form:"reserved,omitempty"`
	Wait     bool     `form:"wait,omitempty"`
	// Exhausted means that steps are waiting until the budget is raised.
	Exhausted bool `form:"exhausted,omitempty"`
	Cancel    bool `form:"cancel,omitempty"`
	Locked    bool `form:"locked,omitempty"`
	// Raises lists the latest raises, newest last. Those made before storage format 5 are missing.
	Raises []BudgetRaise `form:"raises,omitempty"`
}

// BudgetRaise records who raised a budget, when, and by how much.
type BudgetRaise struct {
	By    Author   `codec:"1" form:"by"`
	AtMs  uint64   `codec:"2,omitempty,format=5" form:"at_ms"`
	Added []Amount `codec:"3,omitempty,format=5" form:"added,omitempty"`
}

// Usage is what steps have been charged, in all generations.
type Usage struct {
	// Own is the sum over the job's steps. Tree adds those of its attached descendants.
	Own  []Amount `codec:"1,omitempty,format=4" form:"own,omitempty"`
	Tree []Amount `codec:"2,omitempty,format=4" form:"tree,omitempty"`
}
