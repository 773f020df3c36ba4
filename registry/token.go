package registry

import (
	"context"
	"slices"
)

// Role says what a caller may do in a cluster with certificates. The numbers are
// stored and sent, and never reused; zero is invalid.
type Role uint8

// The roles. What each may do is in docs/operations/security.md.
const (
	// RoleOperator may do everything.
	RoleOperator Role = 1
	// RoleObserver may read everything but lease tokens.
	RoleObserver Role = 2
	// RoleApp registers, reads and runs processes, and makes tokens for sessions.
	RoleApp Role = 3
	// RoleSession reads, signals and cancels the processes that its scope has a
	// grant of.
	RoleSession Role = 4
)

// Caller is who makes a call. A node puts it into the options of the call after it
// has checked the credentials. Without certificates there is none.
type Caller struct {
	// Name is that of the certificate or token, with where it is from.
	Name string
	Role Role
	// TokenID is empty for a certificate. The others are those of the token.
	TokenID string
	Kinds   []string
	Scope   *SessionScope
}

// Tokens are credentials for callers without a certificate. It is safe for
// concurrent use.
type Tokens interface {
	// CreateToken makes a token. Its secret is what the caller sends; it is kept
	// nowhere and cannot be shown again. A caller of RoleApp may make tokens of
	// RoleSession only. They end with its own, and have no other kinds. Errors:
	// InvalidArgument, PermissionDenied, Overloaded (too many tokens),
	// OutcomeUnknown.
	CreateToken(ctx context.Context, request TokenRequest) (secret string, token Token, err error)
	// RevokeToken ends a token and those that were made with it. Once it returns,
	// nothing is written with them. It is no error if there is none. Repeatable.
	RevokeToken(ctx context.Context, id string) error
	// ListTokens returns the tokens that are valid, by id ascending.
	ListTokens(ctx context.Context) ([]Token, error)
}

// The limits of tokens.
const (
	MaxTokens     = 10_000
	MaxTokenTTLMs = 366 * 24 * 60 * 60 * 1000
	// MaxTokenNameBytes bounds the name of a token.
	MaxTokenNameBytes = 64
)

// TokenRequest says what a new token is for.
type TokenRequest struct {
	// Name is for people. The holder of a lease is known by it too, so the
	// replacement of a token gets the same name.
	Name string `json:"name"`
	Role Role   `json:"role"`
	// Kinds limits RoleApp and RoleSession to processes of these kinds, at most
	// MaxClaimKinds. None means all.
	Kinds []string `json:"kinds,omitempty"`
	// Scope is that of RoleSession.
	Scope *SessionScope `json:"scope,omitempty"`
	// TTLMs is how long the token is valid, at most MaxTokenTTLMs.
	TTLMs uint64 `json:"ttl_ms"`
}

// Token describes a token, without its secret.
type Token struct {
	// ID is made of the secret's hash.
	ID       string        `codec:"1,omitempty" json:"id"`
	Name     string        `codec:"2,omitempty" json:"name"`
	Role     Role          `codec:"3,omitempty" json:"role"`
	Kinds    []string      `codec:"4,omitempty" json:"kinds,omitempty"`
	Scope    *SessionScope `codec:"5,omitempty" json:"scope,omitempty"`
	EndsAtMs uint64        `codec:"6,omitempty" json:"ends_at_ms"`
	// MadeBy is the caller who made it, and MadeWith the id of his token, or "".
	MadeBy   string `codec:"7,omitempty" json:"made_by,omitempty"`
	MadeWith string `codec:"8,omitempty" json:"made_with,omitempty"`
	// MadeAtMs is 0 for a token that was made in format 1.
	MadeAtMs uint64 `codec:"9,omitempty,format=2" json:"made_at_ms,omitempty"`
}

// MayUse tells whether the caller's token allows processes of this kind.
func (c *Caller) MayUse(kind string) bool {
	return c == nil || len(c.Kinds) == 0 || slices.Contains(c.Kinds, kind)
}
