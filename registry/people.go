package registry

import "context"

// People revokes the access of people who sign in with an ID token of OpenID Connect. A person's
// name has the form "oidc/ALIAS/NAME". Implementations are safe for concurrent use.
type People interface {
	// RevokePerson rejects the ID tokens that have been issued to a person so far, and deletes the
	// person's stored tokens. With block, it also rejects future ID tokens. It never lifts a block.
	//
	// Errors: InvalidArgument, Overloaded (too many revocations), OutcomeUnknown.
	RevokePerson(ctx context.Context, person string, block bool) error
	// UnblockPerson accepts the ID tokens that are issued to a blocked person from now on. It does
	// nothing if the person is not blocked.
	UnblockPerson(ctx context.Context, person string) error
	// ListRevocations returns the revoked and blocked people, ordered by name.
	ListRevocations(ctx context.Context) ([]Revocation, error)
}

// Revocation says which of a person's ID tokens are rejected.
type Revocation struct {
	Person string `codec:"1,omitempty" json:"person"`
	// AtMs is the time of the last change. ID tokens that were issued up to then are rejected.
	AtMs uint64 `codec:"2,omitempty" json:"at_ms"`
	// Blocked means that later ID tokens are rejected too.
	Blocked bool `codec:"3,omitempty" json:"blocked,omitempty"`
}
