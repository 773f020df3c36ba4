package history

// MixedName is the name that the locks workload takes both as a lock and as a semaphore.
const MixedName = "mixed"

// MixedSlots are the numbers of slots with which MixedName is taken, where 0 is the lock.
var MixedSlots = []uint32{0, 2, 3}

// Wait is one call of client.Lock, as its requests to the queue and their responses show it.
type Wait struct {
	Process string `json:"process"`
	Worker  string `json:"worker"`
	// Slots is the call's number of slots, or 0 for a lock.
	Slots uint32 `json:"slots,omitempty"`
	// BeganNs precedes the first request. EndedNs is when Lock returned, or 0 if the worker was killed first.
	BeganNs int64 `json:"began_ns"`
	EndedNs int64 `json:"ended_ns,omitempty"`
	// Term is that of the first response. If that had a Place, it arrived at QueuedNs.
	Term     uint64 `json:"term,omitempty"`
	Place    uint64 `json:"place,omitempty"`
	QueuedNs int64  `json:"queued_ns,omitempty"`
	// SteadyNs is the last time until which the waiter has certainly been in the queue of that term.
	// Lapsed means that it may have left afterwards, before any grant: a request failed or gave
	// up the place, the term changed, or two requests may have been too far apart.
	SteadyNs int64 `json:"steady_ns,omitempty"`
	Lapsed   bool  `json:"lapsed,omitempty"`
	// Token is the fencing token of the first grant, if that was in the same term. It arrived at GrantedNs.
	Token     uint64 `json:"token,omitempty"`
	GrantedNs int64  `json:"granted_ns,omitempty"`
	// Canceled means that the worker gave up.
	Canceled bool `json:"canceled,omitempty"`
}

// Wait records a wait that is over.
func (r *Recorder) Wait(w Wait) { r.work(line{Type: typeWait, Client: w.Worker, Wait: &w}) }

// TokenBeforeDeletion returns the greatest fencing token that a lock had before this holder found it
// missing. It returns 0 unless the lock was deleted.
func (w *Work) TokenBeforeDeletion(h Hold) (token uint64) {
	if h.MissingNs == 0 {
		return 0
	}
	for _, earlier := range w.Holds {
		if earlier.Process == h.Process && earlier.BeganNs < h.MissingNs {
			token = max(token, earlier.Token)
		}
	}
	return token
}
