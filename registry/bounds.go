package registry

// The limits of spec A16. Sizes are in bytes.
const (
	MaxIDBytes        = 512
	MaxReplayKeyBytes = 1024
	MaxStringBytes    = 4 << 10
	MaxJSONBytes      = 1 << 20
	// MaxMaterialisedBytes bounds a wake input, dedupe key or template text after
	// its selectors are evaluated.
	MaxMaterialisedBytes = 1 << 20
	// MaxSteps bounds the Work of one call.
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

// MaxSelectorsPerEventType bounds the selectors of an event type, with nested
// ones. Each append evaluates all of them, and each may produce a text of full
// size.
const MaxSelectorsPerEventType = 128

// MaxEventSequence is the highest possible sequence: the four core terminal
// types are still accepted after MaxEventsPerProcess events.
const MaxEventSequence = MaxEventsPerProcess + 4

// MaxWorkCounts is how many kinds WorkCounts answers. Spec A25.
const MaxWorkCounts = 1000

// MaxBatchOperations bounds a batch. Spec A26.
const MaxBatchOperations = 100

// The limits of client sessions, spec A9. A session expires after SessionTTLMs
// of lease time without a write. At MaxSessions a new one replaces another, but
// none that had a write in the last SessionKeptMs. MaxAnswerBytes bounds the kept answers of all
// sessions together. Callers have bounds of their own in a cluster with
// certificates.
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
