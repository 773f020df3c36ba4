package registry

import "context"

// Schedules make a job at each of their times. Workers declare those that their program
// has, and operators may change, pause and run them. It is safe for concurrent use.
// Spec A30.
//
// All methods can return Unsupported: the cluster runs an older version, or is in an
// older format.
type Schedules interface {
	// DeclareSchedule tells that a worker has a schedule, and returns the schedule as it
	// is. The worker repeats the call before TTLMs is over. Of the specs that living
	// workers declare, the one counts that first appeared last. Repeatable. Errors:
	// InvalidArgument, TooLarge.
	DeclareSchedule(ctx context.Context, declaration ScheduleDeclaration) (ScheduleRecord, error)

	// SetSchedule gives a schedule the spec of an operator. Workers do not change it until
	// RemoveSchedule. Repeatable. Errors: InvalidArgument, TooLarge.
	SetSchedule(ctx context.Context, spec ScheduleSpec) (ScheduleRecord, error)

	// RemoveSchedule takes the operator's spec away: that of the workers counts again. A
	// schedule that no living worker declares is deleted. Its jobs stay. Repeatable.
	// Errors: InvalidArgument (workers declare it, and no operator has set it: pause it; or
	// workers of an older version submit its jobs, and the call cannot stop them).
	RemoveSchedule(ctx context.Context, key ScheduleKey) error

	// PauseSchedule makes no jobs until ResumeSchedule. The times in between are not made
	// up. It cannot stop workers of an older version, and Problem says so. Repeatable.
	// Errors: NotFound, InvalidArgument (only such workers have the schedule).
	PauseSchedule(ctx context.Context, key ScheduleKey, reason string) (ScheduleRecord, error)

	// ResumeSchedule ends a pause, if there is one. Repeatable. Errors: NotFound.
	ResumeSchedule(ctx context.Context, key ScheduleKey) (ScheduleRecord, error)

	// RunSchedule makes a job now, beside those of the times, also in a pause. A repeat
	// without a session stamp makes another one. Errors: NotFound, InvalidArgument (the last job has
	// not ended, and the schedule starts no other beside it).
	RunSchedule(ctx context.Context, key ScheduleKey) (ProcessRecord, error)

	// ListSchedules reads a page of the schedules, by ascending name and kind.
	ListSchedules(ctx context.Context, page PageRequest) (Page[ScheduleRecord], error)
}

// The limits of schedules.
const (
	MaxSchedules = 10_000
	// MaxScheduledJobs is how many jobs with times of their own a schedule has.
	MaxScheduledJobs = 16
	// MaxScheduleBytes bounds the spec of a schedule.
	MaxScheduleBytes = 64 << 10
	MaxTimesBytes    = 256
	// DefaultMissed is how many missed times are made up, MaxMissed the most.
	DefaultMissed = 100
	MaxMissed     = 10_000
	// MinScheduleTTLMs and MaxScheduleTTLMs bound for how long a declaration counts.
	MinScheduleTTLMs = 1000
	MaxScheduleTTLMs = 24 * 60 * 60 * 1000
)

// ScheduleKey names a schedule. Kind may be empty if no other kind has a schedule of this
// name.
type ScheduleKey struct {
	Name string `codec:"1,omitempty" json:"name"`
	Kind string `codec:"2,omitempty" json:"kind"`
}

// ScheduleSpec says when which jobs are made.
type ScheduleSpec struct {
	// Jobs are at most MaxScheduledJobs. All have the same id, which is the name of the
	// schedule, and the same kind. If two have the same time, the first one is made.
	Jobs []ScheduledJob `codec:"1,omitempty" json:"jobs"`
	// Missed is how many of the times are made up at which the schedule could make no job:
	// the latest ones, at most MaxMissed. nil means DefaultMissed.
	Missed *uint64 `codec:"2,omitempty" json:"missed,omitempty"`
	// Overlap is what happens at a time when the last job has not ended. 0 means
	// OverlapStart.
	Overlap ScheduleOverlap `codec:"3,omitempty" json:"overlap,omitempty"`
}

// ScheduledJob is a job that is made again and again.
type ScheduledJob struct {
	// Times are as in a crontab, in UTC: "0 3 * * *", "TZ=Europe/Berlin 30 7 * * 1-5",
	// "@every 15m". Spec A30.
	Times string `codec:"1,omitempty" json:"times"`
	// Registration is that of each job. The job of a time has that time behind its id, as
	// in "nightly-20260131T030000Z".
	Registration ProcessRegistration `codec:"2" json:"registration"`
}

// ScheduleOverlap says what happens at a time when the last job has not ended.
type ScheduleOverlap uint8

// The overlaps.
const (
	// OverlapStart makes another job.
	OverlapStart ScheduleOverlap = 1
	// OverlapSkip makes none.
	OverlapSkip ScheduleOverlap = 2
	// OverlapWait makes it when the last one has ended. Times that come meanwhile are
	// missed ones.
	OverlapWait ScheduleOverlap = 3
)

// ScheduleDeclaration is a schedule that a worker has.
type ScheduleDeclaration struct {
	Spec ScheduleSpec `json:"spec"`
	// Worker is the owner id of the worker.
	Worker string `json:"worker"`
	// TTLMs is for how long the worker counts as living without a repeat, from
	// MinScheduleTTLMs to MaxScheduleTTLMs.
	TTLMs uint64 `json:"ttl_ms"`
}

// ScheduleRun is a job that a schedule made.
type ScheduleRun struct {
	// AtMs is the time that the job is for.
	AtMs      uint64 `codec:"1,omitempty" json:"at_ms"`
	ProcessID string `codec:"2,omitempty" json:"process_id"`
	// State is that of the process, 0 if it was deleted.
	State ProcessState `codec:"-" json:"state,omitempty"`
}

// ScheduleRecord is the present state of a schedule.
type ScheduleRecord struct {
	Name string `json:"name"`
	Kind string `json:"kind"`
	// Spec is the one that counts. SetBy is who gave it: an operator, or a worker.
	Spec     ScheduleSpec `json:"spec"`
	SetBy    Author       `json:"set_by"`
	ByWorker bool         `json:"by_worker,omitempty"`
	// NextMs is the first time that has no job yet, 0 if no time is left.
	NextMs uint64 `json:"next_ms,omitempty"`
	Paused *Pause `json:"paused,omitempty"`
	// Resting: living workers of this kind do not declare the schedule any more.
	Resting bool `json:"resting,omitempty"`
	// Last is the last job, nil if there was none.
	Last *ScheduleRun `json:"last,omitempty"`
	// Problem is why the last time got no job, "" if it got one. It also tells if workers of
	// an older version submit jobs although the schedule is paused, set or resting.
	Problem string `json:"problem,omitempty"`
}
