package registry

import "crypto/sha256"

// Hash is the SHA-256 of the registration's JSON form, with free
// JSON in canonical form. A repeated registration is the same if it is equal.
// The event types must be complete (CompleteEventTypes). It fails with
// InvalidArgument if the registration has no JSON form. Spec 2.3, 5.2.
//
// How a process is handed out is no part of it: see UpdateProcess.
func (r ProcessRegistration) Hash() ([32]byte, error) {
	r.Policy, r.NotBefore, r.LimitKeys = ProcessPolicy{}, Moment{}, nil
	e := encoder{buf: make([]byte, 0, 2<<10), canonical: true}
	r.encode(&e)
	return sha256.Sum256(e.buf), e.err
}

// Hash is equal for equal references. Metadata that is null counts
// as absent. Spec 2.1, 5.3.
func (r ProcessExternalRef) Hash() ([32]byte, error) { return equalityHash(r) }

// Hash is equal for equal outputs. The time in the evidence does not
// count, because a repeated completion takes a later one. Spec A20.
func (o ProcessAwaitOutput) Hash() ([32]byte, error) {
	if o.Evidence != nil {
		evidence := *o.Evidence
		evidence.EpochMs = 0
		o.Evidence = &evidence
	}
	return equalityHash(o)
}

// equalityHash is the SHA-256 of the canonical JSON form. -0.0 is written as
// 0.0, because the two are equal. Spec 2.2.
func equalityHash(value encodable) ([32]byte, error) {
	e := encoder{buf: make([]byte, 0, 256), canonical: true, foldZero: true}
	value.encode(&e)
	return sha256.Sum256(e.buf), e.err
}
