package registry

type ProcessState uint8

// The states. All except running are terminal: a terminal event sets them, and
// they never change again.
const (
	StateRunning   ProcessState = 1
	StateCompleted ProcessState = 2
	StateFailed    ProcessState = 3
	StateCancelled ProcessState = 4
	StateAbandoned ProcessState = 5
)

// Terminal tells whether the process has ended.
func (s ProcessState) Terminal() bool { return s != StateRunning }

// OutputKind says which fields of a ProcessAwaitOutput are set.
type OutputKind uint8

// The kinds of output.
const (
	OutputSuccess   OutputKind = 1
	OutputFailure   OutputKind = 2
	OutputCancelled OutputKind = 3
	OutputAbandoned OutputKind = 4
)

// State is the terminal state that belongs to the output.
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

type FailureClass uint8

// The failure classes.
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

// ProcessAwaitOutput is the result of a process. The fields by kind: success
// {Value}, failure {Class, Code, Message, Raw optional}, cancelled {Message,
// Raw optional}, abandoned {Evidence}. Control is always optional.
type ProcessAwaitOutput struct {
	Kind     OutputKind       `codec:"1,omitempty"`
	Value    JSON             `codec:"2,omitempty"`
	Class    FailureClass     `codec:"3,omitempty"`
	Code     string           `codec:"4,omitempty"`
	Message  string           `codec:"5,omitempty"`
	Raw      JSON             `codec:"6,omitempty"`
	Evidence *AbandonEvidence `codec:"7,omitempty"`
	// Control is a tool control in its normal form: see spec 3.15.
	Control JSON `codec:"8,omitempty"`
}

// AbandonWriter says why a process was ended as abandoned.
type AbandonWriter uint8

// The abandon writers.
const (
	WriterOwnerDrain        AbandonWriter = 1
	WriterSweep             AbandonWriter = 2
	WriterReconciledRequest AbandonWriter = 3
)

// AbandonEvidence says who ended a process as abandoned, and who had started
// it.
type AbandonEvidence struct {
	Writer  AbandonWriter       `codec:"1,omitempty" form:"writer"`
	Owner   *LeaseOwnerIdentity `codec:"2,omitempty" form:"owner"`
	EpochMs uint64              `codec:"3,omitempty" form:"epoch_ms"`
}

// ProcessStatus is the state of a process, with its output if it has ended.
type ProcessStatus struct {
	State       ProcessState
	AwaitOutput *ProcessAwaitOutput
}

// ProcessStarted says who started a process. It is written once.
type ProcessStarted struct {
	Owner       LeaseOwnerIdentity `codec:"1" form:"owner"`
	StartedAtMs uint64             `codec:"2,omitempty" form:"started_at_ms"`
}

// AbandonRequest asks to abandon a process.
type AbandonRequest struct {
	RequestedBy   string  `codec:"1,omitempty" form:"requested_by"`
	RequestedAtMs uint64  `codec:"2,omitempty" form:"requested_at_ms"`
	Reason        *string `codec:"3,omitempty" form:"reason"`
}

// ProcessExternalRef names the same process in another system.
type ProcessExternalRef struct {
	Backend  string `codec:"1,omitempty" form:"backend"`
	ID       string `codec:"2,omitempty" form:"id"`
	Metadata JSON   `codec:"3,omitempty" form:"metadata,omitempty"`
}

// WaitKind says what a process waits for.
type WaitKind uint8

// WaitSignal is a wait for the Ordinal-th signal with this Name.
const WaitSignal WaitKind = 1

type WaitState struct {
	Kind      WaitKind `codec:"1,omitempty"`
	Name      string   `codec:"2,omitempty"`
	EventType string   `codec:"3,omitempty"`
	Key       string   `codec:"4,omitempty"`
	Ordinal   uint64   `codec:"5,omitempty"`
	SinceMs   uint64   `codec:"6,omitempty"`
}

// ProcessRecord is the present state of a process. Records that a registry
// returns are shared and must not be changed.
type ProcessRecord struct {
	// ProcessRegistration is the registration with complete event types. Its wake
	// target is the present one.
	ProcessRegistration `codec:"1" form:"-"`
	RegistrationHash    string              `codec:"2,omitempty" form:"-"`
	CreatedAtMs         uint64              `codec:"3,omitempty" form:"created_at_ms,default"`
	UpdatedAtMs         uint64              `codec:"4,omitempty" form:"updated_at_ms,default"`
	ExternalRef         *ProcessExternalRef `codec:"5,omitempty" form:"external_ref"`
	FirstStarted        *ProcessStarted     `codec:"6,omitempty" form:"first_started"`
	AbandonRequest      *AbandonRequest     `codec:"7,omitempty" form:"abandon_request"`
	Wait                *WaitState          `codec:"8,omitempty" form:"wait"`
	Status              ProcessStatus       `codec:"-" form:"status,default"`
	// Life is the revision at which this process was registered. If the id is
	// pruned and registered again, or the process goes on, it has another life.
	Life uint64 `codec:"9,omitempty" form:"life,default"`
	// Revision is that of the record's last change. Runs change without it, as
	// leases do.
	Revision uint64      `codec:"10,omitempty" form:"revision,default"`
	Runs     ProcessRuns `codec:"11,omitempty" form:"runs,omitempty"`
	// EndedAtMs is the time of the event that ended it, 0 while it runs.
	EndedAtMs uint64 `codec:"-" form:"ended_at_ms,omitempty"`
	// HeldBackBy are the full or paused keys that keep the process from being ready. Only
	// GetProcess and the lists of processes tell them.
	HeldBackBy []string `codec:"-" form:"held_back_by,omitempty"`
	// PastLives are the last lives from which the process went on, the newest last.
	PastLives []PastLife `codec:"12,omitempty,format=2" form:"past_lives,omitempty"`
}
