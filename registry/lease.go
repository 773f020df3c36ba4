package registry

// LivenessKind says how others can detect that a lease owner has died.
type LivenessKind uint8

// Values of [LivenessKind].
const (
	// LivenessOpaque means that the owner's death cannot be detected.
	LivenessOpaque LivenessKind = 1
	// LivenessLocalProcess means that an OS process on the same host and boot can detect it.
	LivenessLocalProcess LivenessKind = 2
)

// LeaseOwnerLiveness says where a lease owner runs. The zero value means [LivenessOpaque].
type LeaseOwnerLiveness struct {
	Kind         LivenessKind `codec:"1,omitempty"`
	HostID       string       `codec:"2,omitempty"`
	BootID       string       `codec:"3,omitempty"`
	PID          uint32       `codec:"4,omitempty"`
	ProcessStart string       `codec:"5,omitempty"`
}

// LeaseOwnerIdentity identifies the holder of a lease, or a claimant.
type LeaseOwnerIdentity struct {
	OwnerID       string             `codec:"1,omitempty" form:"owner_id"`
	IncarnationID string             `codec:"2,omitempty" form:"incarnation_id"`
	Liveness      LeaseOwnerLiveness `codec:"3" form:"liveness,default"`
}

// SameIncarnation reports whether both identities have the same OwnerID and IncarnationID.
func (o LeaseOwnerIdentity) SameIncarnation(other LeaseOwnerIdentity) bool {
	return o.OwnerID == other.OwnerID && o.IncarnationID == other.IncarnationID
}

// LeaseSchemaVersion is the value of schema_version in the JSON encoding of a lease.
const LeaseSchemaVersion = 2

// ProcessLease is the exclusive, time-limited right to run a process. FencingToken is greater than
// that of every earlier lease in the cluster. ExpiresAtMs is on the cluster clock, and moves later
// if the cluster is unavailable in the meantime.
type ProcessLease struct {
	ProcessID    string             `codec:"1,omitempty" form:"process_id"`
	Owner        LeaseOwnerIdentity `codec:"2" form:"owner"`
	LeaseToken   string             `codec:"3,omitempty" form:"lease_token"`
	FencingToken uint64             `codec:"4,omitempty" form:"fencing_token"`
	ClaimedAtMs  uint64             `codec:"5,omitempty" form:"claimed_at_epoch_ms"`
	ExpiresAtMs  uint64             `codec:"6,omitempty" form:"expires_at_epoch_ms"`
}

// Fence returns the fence for writes under this lease.
func (l ProcessLease) Fence() *Fence {
	return &Fence{LeaseToken: l.LeaseToken, FencingToken: l.FencingToken}
}

// Fence makes a write conditional on a lease. The write succeeds only if that lease is still the
// process's current one, that is, neither superseded nor released.
type Fence struct {
	LeaseToken   string `codec:"1,omitempty" form:"lease_token"`
	FencingToken uint64 `codec:"2,omitempty" form:"fencing_token"`
}

// ProcessLeaseClaimOutcome is the result of a claim. Exactly one field is set.
type ProcessLeaseClaimOutcome struct {
	Acquired *ProcessLease
	// Busy is the live lease of another owner.
	Busy *ProcessLease
}

// ProcessLeaseCompletion identifies the lease to release.
type ProcessLeaseCompletion struct {
	ProcessID  string `form:"process_id"`
	LeaseToken string `form:"lease_token"`
}

// HolderVerdict is a claimant's assessment of whether the lease holder is alive.
type HolderVerdict uint8

// Values of [HolderVerdict].
const (
	// VerdictUnknown means that the holder may be alive.
	VerdictUnknown HolderVerdict = 1
	// VerdictDead means that the holder's OS process has certainly exited.
	VerdictDead HolderVerdict = 2
)

// SameHost reports whether two owners run on the same host and boot, so that each can detect the
// other's death. See spec A5 and 5.27.
func (l LeaseOwnerLiveness) SameHost(other LeaseOwnerLiveness) bool {
	return l.Kind == LivenessLocalProcess && other.Kind == LivenessLocalProcess &&
		l.HostID == other.HostID && l.BootID == other.BootID
}
