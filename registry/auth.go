package registry

import (
	"context"
	"slices"
	"strings"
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
	// RoleSubmitter may submit, signal and read jobs, but not run or cancel them.
	RoleSubmitter Role = 5
	// RoleMonitor may read metrics, the cluster's status and the list of workers, but no process.
	RoleMonitor Role = 6
	// RoleArchiver may run the archiver, which reads every finished process.
	RoleArchiver Role = 7
	// RoleBackup may save backups, which contain every process.
	RoleBackup Role = 8
	// RoleApprover may list and answer questions, but not read their jobs.
	RoleApprover Role = 9
)

// Caller is an authenticated caller. A node adds it to the [CallOptions] after verifying the
// credentials. A cluster without TLS has no callers.
type Caller struct {
	// Name is the name in the certificate or token, qualified by its source.
	Name string
	Role Role
	// The remaining fields come from the token. TokenID is empty for a certificate.
	TokenID      string
	Kinds        []string
	KindPrefixes []string
	Scope        *SessionScope
	Outbox       string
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
	// RevokeToken revokes a token and the session tokens created with it. Once it returns, no write is
	// accepted with them. It is idempotent: revoking an unknown token is not an error. For a person's
	// token, it acts like [People.RevokePerson].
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
	// Kinds restricts [RoleApp], [RoleSubmitter], [RoleApprover], [RoleObserver] and [RoleSession]
	// to processes of these kinds, and of those that begin with one of KindPrefixes. Each list has
	// at most [MaxClaimKinds] entries. If both are empty, the token covers all kinds that its
	// creator may use.
	Kinds        []string `json:"kinds,omitempty"`
	KindPrefixes []string `json:"kind_prefixes,omitempty"`
	// Scope is the session scope of a [RoleSession] token.
	Scope *SessionScope `json:"scope,omitempty"`
	// TTLMs is how long the token is valid, at most [MaxTokenTTLMs].
	TTLMs uint64 `json:"ttl_ms"`
	// Outbox lets a [RoleSubmitter] or [RoleApp] token run the relay of this outbox.
	Outbox string `json:"outbox,omitempty"`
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
	// it used one to create a [RoleSession] token.
	MadeBy   string `codec:"7,omitempty" json:"made_by,omitempty"`
	MadeWith string `codec:"8,omitempty" json:"made_with,omitempty"`
	// MadeAtMs is the creation time, or 0 for a token created in storage format 1.
	MadeAtMs uint64 `codec:"9,omitempty,format=2" json:"made_at_ms,omitempty"`
	// KindPrefixes adds to Kinds: see [TokenRequest].
	KindPrefixes []string `codec:"10,omitempty,format=4" json:"kind_prefixes,omitempty"`
	Outbox       string   `codec:"11,omitempty,format=4" json:"outbox,omitempty"`
	// Person means that the leader has stored the token for an ID token. Name is then the person's
	// full name, and MadeBy the issuer's URL. See [People].
	Person bool `codec:"12,omitempty,format=6" json:"person,omitempty"`
}

// Restricted reports whether the caller is restricted to some kinds of processes. A nil caller is not.
func (c *Caller) Restricted() bool {
	return c != nil && len(c.Kinds)+len(c.KindPrefixes) > 0
}

// MayUse reports whether the caller may access processes of this kind.
func (c *Caller) MayUse(kind string) bool {
	return !c.Restricted() || slices.Contains(c.Kinds, kind) ||
		slices.ContainsFunc(c.KindPrefixes, func(prefix string) bool { return strings.HasPrefix(kind, prefix) })
}
