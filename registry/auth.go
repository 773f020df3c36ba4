package registry

import (
	"context"
	"slices"
)

// Role is a caller's role for access control (RBAC) in a cluster with TLS. The numbers are stored
// and sent on the wire, so they are never reused. Zero is invalid.
type Role uint8

// Values of [Role]. docs/operations/security.md lists the permissions of each.
const (
	// RoleOperator may do everything.
	RoleOperator Role = 1
	// RoleObserver may read everything except lease tokens.
	RoleObserver Role = 2
	// RoleApp may register, read and run processes, and create tokens for session scopes.
	RoleApp Role = 3
	// RoleSession may read, signal and cancel the processes for which its scope has a handle grant.
	RoleSession Role = 4
)

// Caller is an authenticated caller. A node adds it to the [CallOptions] after verifying the
// credentials. A cluster without TLS has no callers.
type Caller struct {
	// Name is the name in the certificate or token, qualified by its source.
	Name string
	Role Role
	// TokenID, Kinds and Scope come from the token. TokenID is empty for a certificate.
	TokenID string
	Kinds   []string
	Scope   *SessionScope
}

// Tokens manages bearer tokens, the credentials of callers without a client certificate.
// Implementations are safe for concurrent use.
type Tokens interface {
	// CreateToken creates a token and returns the secret that its holder presents. The secret is
	// not stored and cannot be retrieved again. A caller with [RoleApp] may create only
	// [RoleSession] tokens, which cannot outlive its own token or cover other kinds.
	//
	// Errors: InvalidArgument, PermissionDenied, Overloaded (too many tokens), OutcomeUnknown.
	CreateToken(ctx context.Context, request TokenRequest) (secret string, token Token, err error)
	// RevokeToken revokes a token and the tokens created with it. Once it returns, no write is
	// accepted with them. It is idempotent: revoking an unknown token is not an error.
	RevokeToken(ctx context.Context, id string) error
	// ListTokens returns the valid tokens, ordered by ID.
	ListTokens(ctx context.Context) ([]Token, error)
}

// Limits on tokens.
const (
	MaxTokens     = 10_000
	MaxTokenTTLMs = 366 * 24 * 60 * 60 * 1000
	// MaxTokenNameBytes limits the length of a token's name.
	MaxTokenNameBytes = 64
)

// TokenRequest describes a token to create.
type TokenRequest struct {
	// Name is a human-readable name. It also identifies the holder of a lease, so keep the name
	// when you rotate a token.
	Name string `json:"name"`
	Role Role   `json:"role"`
	// Kinds restricts [RoleApp] and [RoleSession] to processes of at most [MaxClaimKinds] kinds.
	// Empty means all kinds.
	Kinds []string `json:"kinds,omitempty"`
	// Scope is the session scope of a [RoleSession] token.
	Scope *SessionScope `json:"scope,omitempty"`
	// TTLMs is how long the token is valid, at most [MaxTokenTTLMs].
	TTLMs uint64 `json:"ttl_ms"`
}

// Token describes a token, without its secret.
type Token struct {
	// ID is derived from the hash of the secret.
	ID       string        `codec:"1,omitempty" json:"id"`
	Name     string        `codec:"2,omitempty" json:"name"`
	Role     Role          `codec:"3,omitempty" json:"role"`
	Kinds    []string      `codec:"4,omitempty" json:"kinds,omitempty"`
	Scope    *SessionScope `codec:"5,omitempty" json:"scope,omitempty"`
	EndsAtMs uint64        `codec:"6,omitempty" json:"ends_at_ms"`
	// MadeBy is the caller that created the token, and MadeWith the ID of that caller's token, if
	// it used one.
	MadeBy   string `codec:"7,omitempty" json:"made_by,omitempty"`
	MadeWith string `codec:"8,omitempty" json:"made_with,omitempty"`
	// MadeAtMs is the creation time, or 0 for a token created in storage format 1.
	MadeAtMs uint64 `codec:"9,omitempty,format=2" json:"made_at_ms,omitempty"`
}

// MayUse reports whether the caller may access processes of this kind.
func (c *Caller) MayUse(kind string) bool {
	return c == nil || len(c.Kinds) == 0 || slices.Contains(c.Kinds, kind)
}
