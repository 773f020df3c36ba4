package registry

// Author is who did something. Without certificates nobody checks the name.
type Author struct {
	Name       string `codec:"1,omitempty" json:"name"`
	Unverified bool   `codec:"2,omitempty" json:"unverified,omitempty"`
}

// Pause tells who paused a schedule, a key or a bulk, when and why.
type Pause struct {
	By     Author `codec:"1" json:"by"`
	AtMs   uint64 `codec:"2,omitempty" json:"at_ms"`
	Reason string `codec:"3,omitempty" json:"reason,omitempty"`
}
