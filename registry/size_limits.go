package registry

// Size and count limits; see spec A16. Sizes are in bytes.
const (
	MaxIDBytes        = 512
	MaxReplayKeyBytes = 1024
	MaxStringBytes    = 4 << 10
	MaxJSONBytes      = 1 << 20
	// MaxMaterialisedBytes limits a wake input, dedupe key or template text after its selectors are
	// evaluated.
	MaxMaterialisedBytes = 1 << 20
	// MaxSteps limits the work that one call may spend evaluating schemas and selectors. It is
	// unrelated to the steps of a job.
	MaxSteps                 = 4_000_000
	MaxRequestBytes          = 2 << 20
	MaxEventTypes            = 256
	MaxEventsPerProcess      = 100_000
	MaxGrantsPerSession      = 10_000
	MaxWakeTargetsPerSession = 10_000
	MaxParkedOnProcess       = 10_000
	MaxTransferIDs           = 1_000
	MaxLeaseTTLMs            = 24 * 60 * 60 * 1000
	MaxSelectorDepth         = 16
	MaxJSONDepth             = 128
)

// MaxSelectorsPerEventType limits the selectors of an event type, including nested ones. Every
// append evaluates all of them, and each may produce a text of the maximum size.
const MaxSelectorsPerEventType = 128

// MaxEventSequence is the highest possible event sequence number. The four core terminal event
// types are still accepted after [MaxEventsPerProcess] events.
const MaxEventSequence = MaxEventsPerProcess + 4

// MaxWorkCounts is the maximum number of kinds that [Queue.WorkCounts] returns. See spec A25.
const MaxWorkCounts = 1000

// MaxBatchOperations is the maximum number of operations in a batch. See spec A26.
const MaxBatchOperations = 100

// Limits on client sessions; see [Sessions] and spec A9. A session expires after SessionTTLMs of
// lease time without a write. At MaxSessions a new session evicts another, but never one that wrote
// within the last SessionKeptMs. MaxAnswerBytes limits the cached responses of all sessions
// together. In a cluster with TLS, each caller also has limits of its own.
const (
	SessionTTLMs           = 15 * 60 * 1000
	SessionKeptMs          = 60 * 1000
	MaxSessions            = 100_000
	MaxSessionsOfCaller    = 10_000
	MaxSessionAnswers      = 256
	MaxSessionAnswerBytes  = 1 << 20
	MaxAnswerBytes         = 256 << 20
	MaxAnswerBytesOfCaller = 32 << 20
)
