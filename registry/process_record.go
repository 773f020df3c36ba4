package registry

// ProcessState is the lifecycle state of a process. Running covers every unfinished process,
// whether or not a worker holds it.
type ProcessState uint8

// Values of [ProcessState]. All but StateRunning are terminal: a terminal event sets them, and they
// are final for that generation of the process.
const (
	StateRunning   ProcessState = 1
	StateCompleted ProcessState = 2
	StateFailed    ProcessState = 3
	StateCancelled ProcessState = 4
	StateAbandoned ProcessState = 5
)

// Terminal reports whether the process has finished.
func (s ProcessState) Terminal() bool { return s != StateRunning }

// OutputKind says which fields of a ProcessAwaitOutput are set.
type OutputKind uint8

// Values of [OutputKind].
const (
	OutputSuccess   OutputKind = 1
	OutputFailure   OutputKind = 2
	OutputCancelled OutputKind = 3
	OutputAbandoned OutputKind = 4
)

// State returns the terminal state that corresponds to this kind of output.
func (k OutputKind) State() ProcessState {
	switch k {
	case OutputSuccess:
		return StateCompleted
	case OutputFailure:
		return StateFailed
	case OutputCancelled:
		return StateCancelled
	default:
		return StateAbandoned
	}
}

// FailureClass is the broad category of a failure.
type FailureClass uint8

// Values of [FailureClass].
const (
	ClassInvalidRequest   FailureClass = 1
	ClassUnavailable      FailureClass = 2
	ClassPermissionDenied FailureClass = 3
	ClassTimeout          FailureClass = 4
	ClassExecution        FailureClass = 5
	ClassExternal         FailureClass = 6
	ClassResourceLimit    FailureClass = 7
	ClassInternal         FailureClass = 8
)

// ProcessAwaitOutput is the result of a finished process. Control is always optional, and Kind
// determines which other fields are set:
//
//   - success: Value
//   - failure: Class, Code, Message, and optionally Raw
//   - cancelled: Message, and optionally Raw
//   - abandoned: Evidence
type ProcessAwaitOutput struct {
	Kind     OutputKind       `codec:"1,omitempty"`
	Value    JSON             `codec:"2,omitempty"`
	Class    FailureClass     `codec:"3,omitempty"`
	Code     string           `codec:"4,omitempty"`
	Message  string           `codec:"5,omitempty"`
	Raw      JSON             `codec:"6,omitempty"`
	Evidence *AbandonEvidence `codec:"7,omitempty"`
	// Control is a tool control in normalized form. See spec 3.15.
	Control JSON `codec:"8,omitempty"`
}

// AbandonWriter says which mechanism marked a process as abandoned.
type AbandonWriter uint8

// Values of [AbandonWriter].
const (
	WriterOwnerDrain        AbandonWriter = 1
	WriterSweep             AbandonWriter = 2
	WriterReconciledRequest AbandonWriter = 3
)

// AbandonEvidence records what marked a process as abandoned, and which owner had started it.
type AbandonEvidence struct {
	Writer  AbandonWriter       `codec:"1,omitempty" form:"writer"`
	Owner   *LeaseOwnerIdentity `codec:"2,omitempty" form:"owner"`
	EpochMs uint64              `codec:"3,omitempty" form:"epoch_ms"`
}

// ProcessStatus is the state of a process, with its output if it has finished.
type ProcessStatus struct {
	State       ProcessState
	AwaitOutput *ProcessAwaitOutput
}

// ProcessStarted records who first started a process and when. It is written once.
type ProcessStarted struct {
	Owner       LeaseOwnerIdentity `codec:"1" form:"owner"`
	StartedAtMs uint64             `codec:"2,omitempty" form:"started_at_ms"`
}

// AbandonRequest is a request to abandon a process.
type AbandonRequest struct {
	RequestedBy   string  `codec:"1,omitempty" form:"requested_by"`
	RequestedAtMs uint64  `codec:"2,omitempty" form:"requested_at_ms"`
	Reason        *string `codec:"3,omitempty" form:"reason"`
}

// ProcessExternalRef identifies the process in an external system.
type ProcessExternalRef struct {
	Backend  string `codec:"1,omitempty" form:"backend"`
	ID       string `codec:"2,omitempty" form:"id"`
	Metadata JSON   `codec:"3,omitempty" form:"metadata,omitempty"`
}

// WaitKind says what a process waits for.
type WaitKind uint8

// WaitSignal waits for the Ordinal-th signal with the given Name; see [WaitState].
const WaitSignal WaitKind = 1

// WaitState records what a process is waiting for, and since when.
type WaitState struct {
	Kind      WaitKind `codec:"1,omitempty"`
	Name      string   `codec:"2,omitempty"`
	EventType string   `codec:"3,omitempty"`
	Key       string   `codec:"4,omitempty"`
	Ordinal   uint64   `codec:"5,omitempty"`
	SinceMs   uint64   `codec:"6,omitempty"`
}

// ProcessRecord is the current state of a process. Records returned by a registry may share memory
// and must not be modified.
type ProcessRecord struct {
	// ProcessRegistration is the registration, with the core event types added and the current wake
	// target.
	ProcessRegistration `codec:"1" form:"-"`
	RegistrationHash    string              `codec:"2,omitempty" form:"-"`
	CreatedAtMs         uint64              `codec:"3,omitempty" form:"created_at_ms,default"`
	UpdatedAtMs         uint64              `codec:"4,omitempty" form:"updated_at_ms,default"`
	ExternalRef         *ProcessExternalRef `codec:"5,omitempty" form:"external_ref"`
	FirstStarted        *ProcessStarted     `codec:"6,omitempty" form:"first_started"`
	AbandonRequest      *AbandonRequest     `codec:"7,omitempty" form:"abandon_request"`
	Wait                *WaitState          `codec:"8,omitempty" form:"wait"`
	Status              ProcessStatus       `codec:"-" form:"status,default"`
	// Life is the generation of the process: the revision at which it was registered. The
	// generation changes if the ID is pruned and registered again, or if the process is continued
	// or restarted.
	Life uint64 `codec:"9,omitempty" form:"life,default"`
	// Revision is the revision of the record's last change. Changes to Runs and to the lease do not
	// update it.
	Revision uint64      `codec:"10,omitempty" form:"revision,default"`
	Runs     ProcessRuns `codec:"11,omitempty" form:"runs,omitempty"`
	// EndedAtMs is the time of the terminal event, or 0 while the process is running.
	EndedAtMs uint64 `codec:"-" form:"ended_at_ms,omitempty"`
	// HeldBackBy lists the limit keys that are throttling the process because they are at their
	// limit or paused. Only GetProcess and the process listings fill it in.
	HeldBackBy []string `codec:"-" form:"held_back_by,omitempty"`
	// Descendants counts the processes below this one in its tree, and is nil if there are none. It
	// is filled in like HeldBackBy.
	Descendants *TreeCounts `codec:"-" form:"descendants"`
	// SerialWait is nil unless the process is waiting for others with its serial key. Merged counts
	// the registrations that were merged into it. Both are filled in like HeldBackBy.
	SerialWait *SerialWait `codec:"-" form:"serial_wait"`
	Merged     uint64      `codec:"-" form:"merged,omitempty"`
	// Suspect means that the process has lost two leases in a row, and so goes only to a worker that is
	// running no other such process. It is filled in like HeldBackBy. See spec A25.
	Suspect bool `codec:"-" form:"suspect,omitempty"`
	// PastLives lists the most recent earlier generations, newest last.
	PastLives []PastLife `codec:"12,omitempty,format=2" form:"past_lives,omitempty"`
	// Lock means that the process is a lock or a slot of a semaphore, and not a job. See spec 20.1.
	Lock bool `codec:"13,omitempty,format=8" form:"lock,omitempty"`
	// LargeResult is the value of the output, if Status has only its placeholder.
	LargeResult *LargeValue `codec:"-" form:"large_result"`
	// View says what the process is doing. It is nil unless the record was read with [WithView].
	View *ProcessView `codec:"-" form:"view"`
	// Budgets lists the budgets that the job shares, nearest first. StepWaits has the first limit keys and
	// budgets that its steps are waiting for. Both are filled in like HeldBackBy.
	Budgets   []BudgetStatus `codec:"-" form:"budgets,omitempty"`
	StepWaits []OpenWait     `codec:"-" form:"step_waits,omitempty"`
}
