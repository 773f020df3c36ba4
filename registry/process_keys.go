package registry

// Limits on unique, debounce and serial keys; see spec A35.
const (
	// MaxKeyBytes limits the length of each of the three keys.
	MaxKeyBytes = 512
	// MaxMergedIDs is how many merged registrations the registry remembers for one process. It
	// forgets the oldest first.
	MaxMergedIDs = 100_000
)

// UniqueKey allows at most one unfinished process of a kind with this key. A registration that
// finds the key taken is merged into its holder: it creates nothing and returns that process. See
// spec A35.
type UniqueKey struct {
	Key string `codec:"1,omitempty" form:"key"`
	// UntilStarted frees the key as soon as the process is leased or started.
	UntilStarted bool `codec:"2,omitempty" form:"until_started,omitempty"`
}

// DebounceKey delays a process until no registration of its kind has had this key for PeriodMs.
// Until the process is leased or started, such a registration is merged into it: it replaces the
// input and the labels, and returns the process. See spec A35.
type DebounceKey struct {
	Key      string `codec:"1,omitempty" form:"key"`
	PeriodMs uint64 `codec:"2,omitempty" form:"period_ms"`
	// MaxWaitMs limits the delay, counted from the first registration. 0 means ten periods.
	MaxWaitMs uint64 `codec:"3,omitempty" form:"max_wait_ms,omitempty"`
}

// SerialKey makes [Queue.ClaimNext] dispatch the processes with this key one at a time, in the
// order of their registration, whatever their kind. Each waits until the one before it has finished
// and has no live lease. See spec A35.
type SerialKey struct {
	Key string `codec:"1,omitempty" form:"key"`
}

// SerialWait names the processes for which a process with a [SerialKey] is waiting.
type SerialWait struct {
	// Ahead is the process directly before it.
	Ahead string `form:"ahead"`
	// Holder is the first process in the queue, which has the key now.
	Holder string `form:"holder"`
}
