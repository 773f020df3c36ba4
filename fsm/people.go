package fsm

import (
	"cmp"
	"crypto/sha256"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file holds the tokens and revocations of people who sign in with an ID token. See ADR 0054.

const (
	// maxTokensOfPeople leaves half of the table to workers and operators.
	maxTokensOfPeople = registry.MaxTokens / 2
	// maxTokensOfPerson is reached by a proxy that refreshes often, whose oldest ID tokens are unused.
	maxTokensOfPerson = 8
	maxRevocations    = 10_000
)

// SignIn stores or renews the token for an ID token that the leader has verified.
type SignIn struct {
	// Token has the expiry of the ID token, which apply may shorten.
	Token token `codec:"1"`
}

// RevokePerson rejects a person's ID tokens up to now, or until an [UnblockPerson] if Block is set.
type RevokePerson struct {
	Person string `codec:"1,omitempty"`
	Block  bool   `codec:"2,omitempty"`
}

// UnblockPerson turns a block into a revocation.
type UnblockPerson struct {
	Person string `codec:"1,omitempty"`
}

func (*SignIn) Kind() Kind        { return KindSignIn }
func (*RevokePerson) Kind() Kind  { return KindRevokePerson }
func (*UnblockPerson) Kind() Kind { return KindUnblockPerson }

// NewSignIn returns the command that stores a person's token, whose secret is the ID token.
func NewSignIn(idToken string, t registry.Token, groups []string, issuedAtMs uint64) *SignIn {
	hash := sha256.Sum256([]byte(idToken))
	t.ID, t.Person = tokenID(hash), true
	return &SignIn{token{Token: t, Hash: hash, Groups: groups, IssuedAtMs: issuedAtMs}}
}

func (c *SignIn) apply(s *state, _ Command) Result {
	if refusal := s.checkIDToken(&c.Token, s.ClockMs); refusal != nil {
		return Result{Refusal: refusal}
	}
	t := c.Token
	t.MadeAtMs, t.EndsAtMs = s.ClockMs, min(t.EndsAtMs, addClamped(s.ClockMs, rules.PersonTokenMs, 0))
	own := s.tokens.ofPerson(t.Name)
	switch _, renews := s.tokens.rows.Get(t.ID); {
	case renews:
		s.tokens.remove(t.ID)
	case len(own) >= maxTokensOfPerson:
		s.tokens.remove(slices.MinFunc(own, func(a, b *token) int { return cmp.Compare(a.MadeAtMs, b.MadeAtMs) }).ID)
	case s.tokens.ofPeople >= maxTokensOfPeople:
		return Result{Refusal: overloaded("tokens", maxTokensOfPeople, maxTokensOfPeople+1)}
	case s.tokens.rows.Len() >= registry.MaxTokens:
		return Result{Refusal: overloaded("tokens", registry.MaxTokens, registry.MaxTokens+1)}
	}
	s.tokens.put(&t)
	return Result{}
}

// CheckSignIn returns the error with which the state machine would reject an ID token, so that the
// leader need not write it to the log.
func (v View) CheckSignIn(c *SignIn, nowMs uint64) error {
	if refusal := v.state.checkIDToken(&c.Token, max(nowMs, v.state.ClockMs)); refusal != nil {
		return refusal
	}
	return nil
}

func (s *state) checkIDToken(t *token, nowMs uint64) *registry.Error {
	revocation, revoked := s.revocations.Get(t.Name)
	var why string
	switch {
	case revocation.Blocked:
		return registry.Errorf(registry.CodePermissionDenied, registry.Fields{}, "%s is blocked: ask an operator to lift that with `holdfast person unblock NAME`", t.Name)
	case t.EndsAtMs <= nowMs:
		why = "has expired"
	case tooOld(t.IssuedAtMs, nowMs):
		why = "was issued more than seven days ago"
	case revoked && t.IssuedAtMs <= revocation.AtMs:
		why = "was revoked"
	case t.IssuedAtMs <= s.recoveredAtMs():
		why = "was issued before the cluster was restored"
	default:
		return nil
	}
	return registry.Errorf(registry.CodeUnauthenticated, registry.Fields{}, "the ID token %s: sign in again", why)
}

func tooOld(issuedAtMs, nowMs uint64) bool {
	return addClamped(issuedAtMs, rules.MaxIDTokenAgeMs, 0) <= nowMs
}

func (c *RevokePerson) apply(s *state, _ Command) Result {
	for _, old := range s.revocations.Values() {
		if !old.Blocked && tooOld(old.AtMs, s.ClockMs) {
			s.revocations.Delete(old.Person)
		}
	}
	row, exists := s.revocations.Get(c.Person)
	if !exists && s.revocations.Len() >= maxRevocations {
		return Result{Refusal: overloaded("revocations", maxRevocations, maxRevocations+1)}
	}
	row = registry.Revocation{Person: c.Person, AtMs: max(row.AtMs, s.ClockMs), Blocked: row.Blocked || c.Block}
	for _, t := range s.tokens.ofPerson(c.Person) {
		row.AtMs = max(row.AtMs, t.IssuedAtMs) // the issuer's clock may be ahead
		s.tokens.remove(t.ID)
	}
	s.revocations.Set(c.Person, row)
	return Result{}
}

func (c *UnblockPerson) apply(s *state, _ Command) Result {
	if row, _ := s.revocations.Get(c.Person); row.Blocked {
		s.revocations.Set(c.Person, registry.Revocation{Person: c.Person, AtMs: max(row.AtMs, s.ClockMs)})
	}
	return Result{}
}

func (t *tokens) ofPerson(name string) (own []*token) {
	t.rows.Scan(func(_ string, row *token) bool {
		if row.Person && row.Name == name {
			own = append(own, row)
		}
		return true
	})
	return own
}

// Revocations returns the revoked and blocked people, ordered by name.
func (v View) Revocations() []registry.Revocation { return v.state.revocations.Values() }

// GroupsOf returns the full names of the groups of the person who has a token. The caller must not
// change them.
func (v View) GroupsOf(tokenID string) []string {
	if row, ok := v.state.tokens.rows.Get(tokenID); ok {
		return row.Groups
	}
	return nil
}
