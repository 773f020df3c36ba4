package history

// Fill is a period in which the state was filled beyond its quota. It is not a [Fault]: the cluster
// keeps serving, so the checks that apply between faults still do.
type Fill struct {
	// The state may be over its quota from BeganNs, and is from FullNs.
	BeganNs int64 `json:"began_ns"`
	FullNs  int64 `json:"full_ns"`
	// The headroom may be low from RisingNs, and is from LowNs.
	RisingNs int64 `json:"rising_ns"`
	LowNs    int64 `json:"low_ns"`
	// Old jobs were deleted between FreeingNs and EndNs. If the load ended first, the levels that
	// were not reached have the time FreeingNs.
	FreeingNs int64 `json:"freeing_ns"`
	EndNs     int64 `json:"end_ns"`
}

// Rejection describes the writes of an attempt that were rejected for lack of memory.
type Rejection struct {
	// Percent is the smallest state size at which that happened, in percent of the quota.
	Percent uint64 `json:"percent"`
	// Stored means that a retry succeeded.
	Stored bool `json:"stored,omitempty"`
}

// Fill records a fill that is over.
func (r *Recorder) Fill(f Fill) { r.work(line{Type: typeFill, Fill: &f}) }

// Forest is what became of a backlog of trees that together need more than the quota and its headroom.
type Forest struct {
	Trees     int `json:"trees"`
	Completed int `json:"completed"`
	// PeakPercent is the largest size of the state that was seen, in percent of the quota.
	PeakPercent uint64 `json:"peak_percent"`
}

// Forest records a backlog that has drained or stalled.
func (r *Recorder) Forest(f Forest) { r.work(line{Type: typeForest, Forest: &f}) }
