package registry

// RecoveryDisposition says what may happen to a process whose owner has gone.
// It is required.
type RecoveryDisposition uint8

// The dispositions.
const (
	// Rerunnable work may be run again by any worker.
	Rerunnable RecoveryDisposition = 1
	// OwnerBound work may be started once. Then only the same owner can go on.
	OwnerBound RecoveryDisposition = 2
	// ExternallyOwned work runs elsewhere. The registry only records it.
	ExternallyOwned RecoveryDisposition = 3
)

// InputKind says which fields of a ProcessInput are set.
type InputKind uint8

// The kinds of input.
const (
	InputToolCall    InputKind = 1
	InputEngine      InputKind = 2
	InputSessionTurn InputKind = 3
	InputExternal    InputKind = 4
)

// ProcessInput says what a process is to do. The registry only stores it. The
// fields by kind: tool_call {Call}, engine {Engine, Payload}, session_turn
// {CreateRequest, TurnInput, OutputContract}, external {Metadata}. Payload and
// Metadata default to null.
type ProcessInput struct {
	Kind           InputKind `codec:"1,omitempty"`
	Call           JSON      `codec:"2,omitempty"`
	Engine         string    `codec:"3,omitempty"`
	Payload        JSON      `codec:"4,omitempty"`
	CreateRequest  JSON      `codec:"5,omitempty"`
	TurnInput      JSON      `codec:"6,omitempty"`
	OutputContract JSON      `codec:"7,omitempty"`
	Metadata       JSON      `codec:"8,omitempty"`
}

// ProcessIdentity is for showing and filtering processes. See DeriveIdentity.
type ProcessIdentity struct {
	Kind       string  `codec:"1,omitempty" form:"kind,default"`
	Label      *string `codec:"2,omitempty" form:"label"`
	Definition JSON    `codec:"3,omitempty" form:"definition,omitempty"`
}

// SelectorKind says which fields of a Selector are set.
type SelectorKind uint8

// The kinds of selector.
const (
	SelectPayload  SelectorKind = 1
	SelectPointer  SelectorKind = 2
	SelectConst    SelectorKind = 3
	SelectTemplate SelectorKind = 4
	SelectPresent  SelectorKind = 5
)

// Selector takes a value out of an event's payload. Text is a JSON pointer
// (pointer, present) or a template. Fields are the fields of the template, in
// bytewise order of their names.
type Selector struct {
	Kind   SelectorKind    `codec:"1,omitempty"`
	Text   string          `codec:"2,omitempty"`
	Const  JSON            `codec:"3,omitempty"`
	Fields []TemplateField `codec:"4,omitempty"`
}

// TemplateField is the value for one {name} in a template.
type TemplateField struct {
	Name     string   `codec:"1,omitempty"`
	Selector Selector `codec:"2"`
}

// TerminalSpec declares that events of the type end the process in State. Only
// completed works without a selector.
type TerminalSpec struct {
	State       ProcessState `codec:"1,omitempty"`
	AwaitOutput *Selector    `codec:"2,omitempty"`
}

// DedupeKind says which field of a DedupeKey is set.
type DedupeKind uint8

// The kinds of dedupe key.
const (
	DedupeEventIdentity DedupeKind = 1
	DedupeSelector      DedupeKind = 2
	DedupeConst         DedupeKind = 3
)

// DedupeKey says how the dedupe key of a wake is made.
type DedupeKey struct {
	Kind     DedupeKind `codec:"1,omitempty"`
	Selector *Selector  `codec:"2,omitempty"`
	Const    string     `codec:"3,omitempty"`
}

// WakeSpec declares that events of the type wake the target session.
type WakeSpec struct {
	When      *Selector `codec:"1,omitempty" form:"when"`
	Input     Selector  `codec:"2" form:"input"`
	DedupeKey DedupeKey `codec:"3" form:"dedupe_key,default"`
}

// EventSemanticsSpec declares what events of the type cause.
type EventSemanticsSpec struct {
	Terminal *TerminalSpec `codec:"1,omitempty" form:"terminal"`
	Wake     *WakeSpec     `codec:"2,omitempty" form:"wake"`
}

// ProcessEventType declares a type of event. PayloadSchema is a JSON Schema; {}
// accepts everything.
type ProcessEventType struct {
	Name          string             `codec:"1,omitempty"`
	PayloadSchema JSON               `codec:"2,omitempty"`
	Semantics     EventSemanticsSpec `codec:"3"`
}

// FencingMode says whether writes need a fence.
type FencingMode uint8

// The fencing modes.
const (
	// FencingOptional: a fence is checked if there is one.
	FencingOptional FencingMode = 1
	// FencingRequired: terminal writes, first_started and waits are refused
	// without the current fence.
	FencingRequired FencingMode = 2
)

// ProcessRegistration describes a process to register. Fencing is optional by
// default.
type ProcessRegistration struct {
	ID          string              `codec:"1,omitempty" form:"-"`
	Input       ProcessInput        `codec:"2" form:"input"`
	Disposition RecoveryDisposition `codec:"3,omitempty" form:"disposition"`
	Identity    ProcessIdentity     `codec:"4" form:"identity,default"`
	EventTypes  []ProcessEventType  `codec:"5,omitempty" form:"event_types,default"`
	Provenance  Provenance          `codec:"6" form:"provenance,default"`
	EnvRef      *string             `codec:"7,omitempty" form:"env_ref"`
	WakeTarget  *SessionScope       `codec:"8,omitempty" form:"wake_target"`
	Fencing     FencingMode         `codec:"9,omitempty" form:"fencing,omitempty"`
	// The last three are no part of the hash: a repeated registration may
	// have others, and changes nothing. NotBefore is when ClaimNext may hand the
	// process out; the record has it in Runs.
	Policy    ProcessPolicy `codec:"10" form:"policy,omitempty"`
	NotBefore Moment        `codec:"11,omitempty" form:"not_before,omitempty"`
	// LimitKeys are the keys under whose Limits ClaimNext hands the process out.
	LimitKeys []string `codec:"12,omitempty,format=2" form:"limit_keys,omitempty"`
}
