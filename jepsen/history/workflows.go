package history

// With [ReportReceived], these report what the code of a workflow has seen. Their Call is a path, and
// their Value the call's argument, its result or the code of its failure.
const (
	ReportCalled ReportType = "called"
	ReportFailed ReportType = "failed"
	ReportGaveUp ReportType = "gave_up"
)

// Resumed reports whether the attempt has resumed its workflow from memory.
func (r Report) Resumed() bool { return r.StartToken > 0 && r.StartToken < r.Token }

// Workflows is what the harness has read in the workload of that name.
type Workflows struct {
	// Generations has those of each job in their order.
	Generations []WorkflowGeneration `json:"generations"`
	Rows        []WorkflowRow        `json:"rows"`
	// Unfinished has the IDs of the jobs that were running at the end, including children.
	Unfinished []string `json:"unfinished,omitempty"`
	// Missed has the goals that the load did not reach.
	Missed []string `json:"missed,omitempty"`
}

// WorkflowGeneration is a job that has ended or diverged, before any continue changes its journal.
type WorkflowGeneration struct {
	Job
	// LastToken is the job's latest fencing token at that time.
	LastToken uint64 `json:"last_token"`
}

// WorkflowRow is a row that a SQL step has committed. Value is also the step's result.
type WorkflowRow struct {
	Job   string `json:"job"`
	Call  string `json:"call"`
	Value Digest `json:"value"`
}
