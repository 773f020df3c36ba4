package history

// Transaction is what a teller of the bank does in one SQL transaction.
type Transaction struct {
	Name string `json:"name"`
	// Transfers are inserted and submitted in this order. All have the same serial key.
	Transfers []Transfer `json:"transfers"`
	// HoldMs is how long the transaction then stays open, while later ones commit.
	HoldMs   int  `json:"hold_ms"`
	RollBack bool `json:"roll_back"`
}

// The kinds of transfers. Go has its own, because a job that has not begun goes to no worker of the
// SDKs while a Go worker handles its kind.
const GoTransfer, SDKTransfer = "transfer-go", "transfer"

// Transfer is the input of a job of the bank, and a row of its table transfers.
type Transfer struct {
	Name        string `json:"name"`
	Transaction string `json:"transaction"`
	Source      int    `json:"source"`
	Target      int    `json:"target"`
	Amount      int    `json:"amount"`
	// Kind is that of the job, whichever teller submits it.
	Kind string `json:"kind"`
	// Serial is the job's serial key, or empty.
	Serial string `json:"serial"`
	// Signals follow the submit. The handler waits for them, and notes them in the debit.
	Signals []string `json:"signals"`
}

// Bank is what the bank's database holds after the last process has stopped.
type Bank struct {
	// Transfers of one serial key are in the order of their commits.
	Transfers []StoredTransfer `json:"transfers"`
	// Entries are in the order of their IDs.
	Entries []BankEntry `json:"entries"`
	// Balances are indexed by account. All began at zero.
	Balances []int `json:"balances"`
	// Samples counts the readings of the total during the run, and Drift is the first that was not zero.
	Samples int `json:"samples"`
	Drift   int `json:"drift,omitempty"`
	// Leftovers describes some rows that are still in the outbox or were rejected, and some jobs
	// that have not completed.
	Leftovers []string `json:"leftovers,omitempty"`
	// Faults counts the faults that the workload itself has injected.
	Faults int `json:"faults"`
	// Missed has the goals that the run has not reached.
	Missed []string `json:"missed,omitempty"`
}

// StoredTransfer is a transfer that was committed.
type StoredTransfer struct {
	Transfer
	// Overtaken means that a transfer which was inserted later has committed first.
	Overtaken bool `json:"overtaken,omitempty"`
}

// BankEntry is the audit row of a debit or a credit.
type BankEntry struct {
	ID       int    `json:"id"`
	Transfer string `json:"transfer"`
	Step     string `json:"step"`
	// Note has the signals in a debit, and the result of the debit, which is its ID, in a credit.
	Note string `json:"note"`
}
