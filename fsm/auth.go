package fsm

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// token is a stored bearer token. Tokens are immutable, and expired ones are removed incrementally.
type token struct {
	registry.Token `codec:"1"`
	// Hash is the SHA-256 of the secret.
	Hash [32]byte `codec:"2"`
	// Groups has the full names of a person's groups, and IssuedAtMs is from the person's ID token.
	Groups     []string `codec:"3,omitempty,format=6"`
	IssuedAtMs uint64   `codec:"4,omitempty,format=6"`
}

// tokens is the token table, indexed by expiry. Like sessions, tokens change without a new
// revision.
type tokens struct {
	rows orderedMap[string, *token]
	ends tree[moment]
	// ofPeople counts the tokens of people, and groupBytes is about the memory of their groups.
	ofPeople, groupBytes int
}

func newTokens() tokens { return tokens{rows: newOrderedMap[string, *token](), ends: newTimeline()} }

func (t *tokens) put(row *token) {
	t.rows.Set(row.ID, row)
	t.ends.Set(moment{row.EndsAtMs, row.ID})
	t.count(row, 1)
}

func (t *tokens) count(row *token, sign int) {
	if row.Person {
		t.ofPeople += sign
	}
	for _, group := range row.Groups {
		t.groupBytes += sign * (len(group) + groupBytes)
	}
}

func (t *tokens) remove(id string) {
	if old, ok := t.rows.Delete(id); ok {
		t.ends.Delete(moment{old.EndsAtMs, id})
		t.count(old, -1)
	}
}

// maxTokensEnded limits how many expired tokens one entry removes.
const maxTokensEnded = 16

func (s *state) endTokens() {
	for range maxTokensEnded {
		end, ok := s.tokens.ends.Min()
		if !ok || end.ms > s.ClockMs {
			return
		}
		s.tokens.remove(end.id)
	}
}

// liveToken returns a token if both it and the token that created it are valid at nowMs, and nil
// otherwise.
func (s *state) liveToken(id string, nowMs uint64) *token {
	row, ok := s.tokens.rows.Get(id)
	if !ok || row.EndsAtMs <= nowMs || row.MadeWith != "" && s.liveToken(row.MadeWith, nowMs) == nil {
		return nil
	}
	return row
}

// CreateToken stores a token whose secret the leader generated.
type CreateToken struct {
	Token token  `codec:"1"`
	TTLMs uint64 `codec:"2,omitempty"`
}

// RevokeToken removes a token and the session tokens created with it.
type RevokeToken struct {
	ID string `codec:"1,omitempty"`
}

func (*CreateToken) Kind() Kind { return KindCreateToken }
func (*RevokeToken) Kind() Kind { return KindRevokeToken }

// NewCreateToken returns the command that creates a token. The ID is derived from the secret.
func NewCreateToken(secret string, t registry.Token, ttlMs uint64) *CreateToken {
	c := &CreateToken{Token: token{Token: t, Hash: sha256.Sum256([]byte(secret))}, TTLMs: ttlMs}
	c.Token.ID = tokenID(c.Token.Hash)
	return c
}

func tokenID(hash [32]byte) string { return hex.EncodeToString(hash[:8]) }

func (c *CreateToken) apply(s *state, _ Command) Result {
	if count := uint64(s.tokens.rows.Len()) + 1; count > registry.MaxTokens {
		return Result{Refusal: overloaded("tokens", registry.MaxTokens, count)}
	}
	t := c.Token
	t.EndsAtMs = addClamped(s.ClockMs, c.TTLMs, 0)
	if s.Format >= 2 {
		t.MadeAtMs = s.ClockMs
	}
	if maker, ok := s.tokens.rows.Get(t.MadeWith); ok {
		t.EndsAtMs = min(t.EndsAtMs, maker.EndsAtMs)
		if count := uint64(len(s.tokens.madeWith(t.MadeWith))) + 1; count > maxTokensOfOne {
			return Result{Refusal: overloaded("tokens", maxTokensOfOne, count)}
		}
	}
	s.tokens.put(&t)
	return Result{}
}

// maxTokensOfOne limits the tokens that one token can create, to leave room for others.
const maxTokensOfOne = registry.MaxTokens / 2

func (t *tokens) madeWith(id string) (ids []string) {
	t.rows.Scan(func(made string, row *token) bool {
		if row.MadeWith == id {
			ids = append(ids, made)
		}
		return true
	})
	return ids
}

func (c *RevokeToken) apply(s *state, command Command) Result {
	if row, ok := s.tokens.rows.Get(c.ID); ok && row.Person { // or the next call would store it again
		return (&RevokePerson{Person: row.Name}).apply(s, command)
	}
	for _, id := range append(s.tokens.madeWith(c.ID), c.ID) {
		s.tokens.remove(id)
	}
	return Result{}
}

// TokenOf returns the token with the given secret, if it is valid at nowMs.
func (v View) TokenOf(secret string, nowMs uint64) *registry.Token {
	hash := sha256.Sum256([]byte(secret))
	row := v.state.liveToken(tokenID(hash), max(nowMs, v.state.ClockMs))
	if row == nil || subtle.ConstantTimeCompare(row.Hash[:], hash[:]) == 0 {
		return nil
	}
	return &row.Token
}

// TokenValid reports whether the token with the given ID is valid at nowMs.
func (v View) TokenValid(id string, nowMs uint64) bool {
	return v.state.liveToken(id, max(nowMs, v.state.ClockMs)) != nil
}

// EachToken visits the valid tokens in ID order.
func (v View) EachToken(visit func(*registry.Token)) {
	v.state.tokens.rows.Scan(func(id string, row *token) bool {
		if v.state.liveToken(id, v.state.ClockMs) != nil {
			visit(&row.Token)
		}
		return true
	})
}

// Tokens returns the valid tokens in ID order.
func (v View) Tokens() []registry.Token {
	list := []registry.Token{}
	v.EachToken(func(t *registry.Token) { list = append(list, *t) })
	return list
}

// Caller identifies who issued a command, in a cluster with TLS.
type Caller struct {
	Name string
	// TokenID is checked when the command is applied, so that a revoked token can never write. It
	// is empty for a certificate.
	TokenID string
}

func (c *Caller) name() string {
	if c == nil {
		return ""
	}
	return c.Name
}

// checkCaller rejects a command that its caller may not issue.
func (s *state) checkCaller(c Command) *registry.Error {
	if refusal := s.checkToken(c); refusal != nil {
		return refusal
	}
	return s.checkApprovers(c)
}

// checkToken rejects a command that the caller's token does not allow. Whether the caller's role
// may make the call at all was checked before the command was proposed.
func (s *state) checkToken(c Command) *registry.Error {
	if c.Caller == nil || c.Caller.TokenID == "" {
		return nil
	}
	t := s.liveToken(c.Caller.TokenID, s.ClockMs)
	if t == nil {
		return refuse(registry.CodeUnauthenticated, registry.Fields{}).Refusal
	}
	if body, ok := c.Body.(interface{ outboxName() string }); ok { // its rows are checked one by one
		if name := body.outboxName(); t.Role != registry.RoleOperator && t.Outbox != name {
			return refuseOutbox(registry.CodePermissionDenied, name).Refusal
		}
		return nil
	}
	if body, ok := c.Body.(*SignalOrRegister); ok { // the holder of the key has the same kind
		c.Body = &body.Register
	}
	register, _ := c.Body.(*RegisterProcess) // a lock would evade the share of its kind
	if t.Role == registry.RoleSubmitter && (!submitterMay(c) || register != nil && s.createsLock(register)) {
		return registry.Errorf(registry.CodePermissionDenied, registry.Fields{},
			"a submitter may only send signals and answers, and submit jobs that have no parent, cause or wake target: use a token of role app")
	}
	if t.Role == registry.RoleApprover && !approverMay(c) {
		return registry.Errorf(registry.CodePermissionDenied, registry.Fields{}, "an approver may only answer questions: use a token of role submitter or app")
	}
	caller := rules.CallerWith(&t.Token)
	if !caller.Restricted() && t.Role != registry.RoleSession {
		return nil
	}
	denied := func(id string) *registry.Error {
		return refuse(registry.CodePermissionDenied, registry.Fields{ProcessID: id}).Refusal
	}
	switch body := c.Body.(type) {
	case *OpenSession, *CloseSession, *SettleWrite, *Batch:
		// The operations of a batch are checked one by one.
	case *RegisterProcess:
		if t.Role == registry.RoleSession || !caller.MayUse(body.Registration.Identity.Kind) {
			return denied(body.Registration.ID)
		}
		if refusal := checkHandlerKind(caller, &body.Registration); refusal != nil {
			return refusal
		}
		if cause := body.Registration.Provenance.CausedBy; body.Registration.Parent != nil && cause != nil && !s.mayUse(caller, cause.ProcessID) {
			return denied(cause.ProcessID)
		}
	case *RaiseBudget: // apply checks the kind of the tree's root
		if t.Role == registry.RoleSession {
			return denied(body.ProcessID)
		}
	case *ChangeSchedule: // all of a schedule's jobs have its kind
		if t.Role == registry.RoleSession || !caller.MayUse(body.Row.Key.Kind) {
			return denied("")
		}
		return checkDeclaredHandlers(caller, &body.Row)
	case *ClaimNextLease:
		if t.Role == registry.RoleSession || len(body.Kinds) == 0 || slices.ContainsFunc(body.Kinds, func(kind string) bool { return !caller.MayUse(kind) }) {
			return denied("")
		}
	case *CreateToken:
		if t.Role != registry.RoleApp {
			return denied("")
		}
	case *AppendEvent:
		if !s.mayUse(caller, body.ProcessID) || t.Role == registry.RoleSession && !body.isSignal() {
			return denied(body.ProcessID)
		}
	case interface{ processes() []string }: // the processes that the command affects
		for _, id := range body.processes() {
			if t.Role == registry.RoleSession || !s.mayUse(caller, id) {
				return denied(id)
			}
		}
	default:
		return denied("")
	}
	return nil
}

// checkHandlerKind rejects a job whose failure would create a job that the caller may not submit.
func checkHandlerKind(caller *registry.Caller, job *registry.ProcessRegistration) *registry.Error {
	if job.OnFailure == "" || caller.MayUse(job.OnFailure) {
		return nil
	}
	return registry.Errorf(registry.CodePermissionDenied, registry.Fields{ProcessID: job.ID, Field: "on_failure"},
		"the caller's token does not cover the kind `%s` of the failure handler: use a token for both kinds", job.OnFailure)
}

// checkDeclaredHandlers checks only the caller's own spec, because a row also carries those of other callers.
func checkDeclaredHandlers(caller *registry.Caller, row *Schedule) *registry.Error {
	if row.Declared == nil || row.DeclaredWith != caller.TokenID {
		return nil
	}
	for i := range row.Declared.Jobs {
		if refusal := checkHandlerKind(caller, &row.Declared.Jobs[i].Registration); refusal != nil {
			return refusal
		}
	}
	return nil
}

// approverMay reports whether the role approver allows a command. The leader has rejected any event
// with the key of an answer that is no answer.
func approverMay(c Command) bool {
	switch body := c.Body.(type) {
	case *OpenSession, *CloseSession, *SettleWrite:
		return true
	case *AppendEvent:
		return submitterMay(c) && strings.HasPrefix(body.replayKey(), rules.AnswerKey) && body.Large == nil
	}
	return false
}

// submitterMay reports whether the role submitter allows a command. The check of the call is not
// enough, because a batch can contain any operation.
func submitterMay(c Command) bool {
	switch body := c.Body.(type) {
	case *OpenSession, *CloseSession, *SettleWrite, *Batch, *BeginUpload, *CreateStreamToken:
		return true
	case *RegisterProcess:
		// A job with a parent or a cause counts as started work, which quotas and dispatch favor.
		job := &body.Registration
		return job.Parent == nil && job.Provenance.CausedBy == nil && job.WakeTarget == nil
	case *AppendEvent:
		// So does an event with a fence.
		return body.EventType == rules.EventSignal && !body.TerminalType && !body.hasReservedKey() && c.Fence == nil
	}
	return false
}

// hasReservedKey reports whether an event's replay key is of the form that terminal events and
// cancellation requests use.
func (c *AppendEvent) hasReservedKey() bool {
	return c.Replay != nil && strings.HasPrefix(c.Replay.Key, "process:"+c.ProcessID+":")
}

// isSignal reports whether an event is non-terminal and does not take a replay key reserved for the
// terminal event or for another cancellation request.
func (c *AppendEvent) isSignal() bool {
	if c.TerminalType || endsProcess(c.EventType) {
		return false
	}
	return !c.hasReservedKey() || c.Replay.Key == "process:"+c.ProcessID+":cancel_requested:"+hex.EncodeToString(c.PayloadHash[:])
}

// mayUse reports whether the caller's kinds and session scope allow access to a process. Kinds are
// ignored for a process that does not exist.
func (s *state) mayUse(caller *registry.Caller, processID string) bool {
	if caller == nil || !caller.Restricted() && caller.Role != registry.RoleSession {
		return true
	}
	p, ok := s.processes.Get(processID)
	if caller.Role == registry.RoleSession && s.grants.get(*caller.Scope, processID) == nil {
		return false
	}
	return !ok || caller.MayUse(p.common.Identity.Kind)
}

// callerMayUse is like mayUse for the caller of a command that has passed checkCaller.
func (s *state) callerMayUse(c Command, processID string) bool {
	return s.mayUse(s.tokenCaller(c), processID)
}

// tokenCaller returns the restrictions of a command that has passed checkCaller, or nil if it has no token.
func (s *state) tokenCaller(c Command) *registry.Caller {
	if c.Caller == nil || c.Caller.TokenID == "" {
		return nil
	}
	return rules.CallerWith(&s.liveToken(c.Caller.TokenID, s.ClockMs).Token)
}

// MayUse reports whether a caller may read a process.
func (v View) MayUse(caller *registry.Caller, processID string) bool {
	return v.state.mayUse(caller, processID)
}
