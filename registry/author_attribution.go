package registry

// Author identifies who performed an action, for auditing. In a cluster without TLS the name is
// self-reported and Unverified is set.
type Author struct {
	Name       string `codec:"1,omitempty" json:"name"`
	Unverified bool   `codec:"2,omitempty" json:"unverified,omitempty"`
}

// Pause records who paused a schedule, a limit key or a bulk operation, when, and why.
type Pause struct {
	By     Author `codec:"1" json:"by"`
	AtMs   uint64 `codec:"2,omitempty" json:"at_ms"`
	Reason string `codec:"3,omitempty" json:"reason,omitempty"`
	// UntilMs is set if a step has paused a limit key. It is when the pause ends, on the cluster clock.
	UntilMs uint64 `codec:"4,omitempty,format=4" json:"until_ms,omitempty"`
}
