package registry

import "context"

// Schedules manages cron schedules, which create a job at each scheduled time. Workers declare the
// schedules defined in their code, and operators can override, pause and trigger them.
// Implementations are safe for concurrent use. See spec A30.
type Schedules interface {
	// DeclareSchedule announces that a worker defines a schedule, and returns the schedule's
	// current state. The worker must renew the declaration within TTLMs. If live workers declare
	// different specs, the one that was introduced most recently wins. It is idempotent.
	//
	// Errors: InvalidArgument, TooLarge.
	DeclareSchedule(ctx context.Context, declaration ScheduleDeclaration) (ScheduleRecord, error)

	// SetSchedule creates or overrides a schedule as an operator. Workers cannot change it until
	// RemoveSchedule is called. It is idempotent.
	//
	// Errors: InvalidArgument, TooLarge.
	SetSchedule(ctx context.Context, spec ScheduleSpec) (ScheduleRecord, error)

	// RemoveSchedule removes the operator's override, so that the workers' spec applies again. If
	// no live worker declares the schedule, it is deleted, but its jobs are not. It is idempotent.
	//
	// Errors: InvalidArgument (workers declare the schedule and there is no override, so pause it instead).
	RemoveSchedule(ctx context.Context, key ScheduleKey) error

	// PauseSchedule stops creating jobs until ResumeSchedule is called. Runs that fall in the pause
	// are not backfilled. It is idempotent.
	//
	// Errors: NotFound.
	PauseSchedule(ctx context.Context, key ScheduleKey, reason string) (ScheduleRecord, error)

	// ResumeSchedule lifts the pause, if any. It is idempotent.
	//
	// Errors: NotFound.
	ResumeSchedule(ctx context.Context, key ScheduleKey) (ScheduleRecord, error)

	// RunSchedule triggers an extra run immediately, even if the schedule is paused. A retry
	// without a [SessionStamp] creates a second job.
	//
	// Errors: NotFound, InvalidArgument (the previous job is unfinished and the overlap policy
	// forbids concurrent runs).
	RunSchedule(ctx context.Context, key ScheduleKey) (ProcessRecord, error)

	// ListSchedules returns a page of schedules, ordered by name and kind.
	ListSchedules(ctx context.Context, page PageRequest) (Page[ScheduleRecord], error)
}

// Limits on schedules.
const (
	MaxSchedules = 10_000
	// MaxScheduledJobs is how many jobs, each with its own cron expression, a schedule can have.
	MaxScheduledJobs = 16
	// MaxScheduleBytes limits the size of a [ScheduleSpec].
	MaxScheduleBytes = 64 << 10
	MaxTimesBytes    = 256
	// DefaultMissed and MaxMissed are the default and the maximum of [ScheduleSpec.Missed].
	DefaultMissed = 100
	MaxMissed     = 10_000
	// MinScheduleTTLMs and MaxScheduleTTLMs bound the TTL of a [ScheduleDeclaration].
	MinScheduleTTLMs = 1000
	MaxScheduleTTLMs = 24 * 60 * 60 * 1000
)

// ScheduleKey identifies a schedule. Kind may be empty if the name is unique across kinds.
type ScheduleKey struct {
	Name string `codec:"1,omitempty" json:"name"`
	Kind string `codec:"2,omitempty" json:"kind"`
}

// ScheduleSpec defines which jobs a schedule creates and when.
type ScheduleSpec struct {
	// Jobs has at most [MaxScheduledJobs] entries. All must have the same kind and the same ID,
	// which is the schedule's name. If two are due at the same time, only the first is created.
	Jobs []ScheduledJob `codec:"1,omitempty" json:"jobs"`
	// Missed is how many of the latest missed runs are backfilled, at most [MaxMissed]. Nil means
	// [DefaultMissed].
	Missed *uint64 `codec:"2,omitempty" json:"missed,omitempty"`
	// Overlap is the overlap policy. 0 means [OverlapStart].
	Overlap ScheduleOverlap `codec:"3,omitempty" json:"overlap,omitempty"`
	// IfMatch makes [Schedules.SetSchedule] a compare-and-set: it fails with ReplayConflict unless the
	// schedule has this [ScheduleRecord.Etag]. "none" matches a schedule that does not exist. It is not stored.
	IfMatch string `codec:"-" json:"if_match,omitempty"`
}

// ScheduledJob is a recurring job.
type ScheduledJob struct {
	// Times is a cron expression, in UTC by default: "0 3 * * *", "@every 15m", "TZ=Europe/Berlin
	// 30 7 * * 1-5". See spec A30.
	Times string `codec:"1,omitempty" json:"times"`
	// Registration is the template for each job. The scheduled time is appended to its ID, as in
	// "nightly-20260131T030000Z".
	Registration ProcessRegistration `codec:"2" json:"registration"`
}

// ScheduleOverlap says what happens if a run is due while the previous job is unfinished.
type ScheduleOverlap uint8

// Values of [ScheduleOverlap].
const (
	// OverlapStart creates the job anyway.
	OverlapStart ScheduleOverlap = 1
	// OverlapSkip skips the run.
	OverlapSkip ScheduleOverlap = 2
	// OverlapWait delays the run until the previous job finishes. Runs that become due in the
	// meantime count as missed.
	OverlapWait ScheduleOverlap = 3
)

// ScheduleDeclaration is a worker's announcement of a schedule that it defines.
type ScheduleDeclaration struct {
	Spec ScheduleSpec `json:"spec"`
	// Worker is the worker's owner ID.
	Worker string `json:"worker"`
	// TTLMs is how long the worker counts as live unless it renews the declaration, from
	// [MinScheduleTTLMs] to [MaxScheduleTTLMs].
	TTLMs uint64 `json:"ttl_ms"`
}

// ScheduleRun identifies a job created by a schedule.
type ScheduleRun struct {
	// AtMs is the job's scheduled time.
	AtMs      uint64 `codec:"1,omitempty" json:"at_ms"`
	ProcessID string `codec:"2,omitempty" json:"process_id"`
	// State is the job's state, or 0 if the job has been deleted.
	State ProcessState `codec:"-" json:"state,omitempty"`
}

// ScheduleRecord is the current state of a schedule.
type ScheduleRecord struct {
	Name string `json:"name"`
	Kind string `json:"kind"`
	// Spec is the effective spec. SetBy is the operator or worker that supplied it.
	Spec     ScheduleSpec `json:"spec"`
	SetBy    Author       `json:"set_by"`
	ByWorker bool         `json:"by_worker,omitempty"`
	// NextMs is the earliest scheduled time that has no job yet, or 0 if none remains.
	NextMs uint64 `json:"next_ms,omitempty"`
	Paused *Pause `json:"paused,omitempty"`
	// Resting means that the schedule is inactive, because the live workers of its kind have
	// stopped declaring it.
	Resting bool `json:"resting,omitempty"`
	// Last is the most recent job, or nil if there has been none.
	Last *ScheduleRun `json:"last,omitempty"`
	// Problem explains why the latest run created no job, and is empty if it did.
	Problem string `json:"problem,omitempty"`
	// TZData is the version of the time zone database by which the times are computed, such as
	// "2026f". It is empty for a schedule in UTC.
	TZData string `json:"tzdata,omitempty"`
	// Warnings explain why the schedule may not run when its author expects: an expression means
	// other days in a crontab, or the rules of its time zone are outdated.
	Warnings []string `json:"warnings,omitempty"`
	// Etag identifies Spec, for [ScheduleSpec.IfMatch].
	Etag string `json:"etag,omitempty"`
}
