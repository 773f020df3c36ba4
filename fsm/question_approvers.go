package fsm

import (
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// checkApprovers rejects an append that would get around the approvers of a question. The state machine
// decides, because the leader sees neither the commands in flight nor the rest of a batch. Spec 16.2.
func (s *state) checkApprovers(c Command) *registry.Error {
	body, ok := c.Body.(*AppendEvent)
	if !ok || s.Format < rules.ApproversFormat {
		return nil
	}
	p, ok := s.processes.Get(body.ProcessID)
	if !ok {
		return nil
	}
	if number, closes := rules.ClosedNumber(body.replayKey()); closes {
		return s.checkClosing(c, body, number, p.approversOf(number))
	}
	if body.EventType == rules.EventStep && c.Fence == nil && p.hasApprovers() {
		return deniedByApprovers(p.id, "only the holder of its lease may record steps")
	}
	return nil
}

// checkClosing checks an answer or an expiry. Only an answer has an author.
func (s *state) checkClosing(c Command, body *AppendEvent, number uint64, approvers []string) *registry.Error {
	switch {
	case approvers == nil && s.Format >= 8 && s.isSessionToken(c.Caller):
		return rules.ErrNoApprovers(body.ProcessID, c.Caller.Name)
	case approvers == nil:
	case body.replayKey() != rules.AnswerKey+strconv.FormatUint(number, 10):
		return deniedByApprovers(body.ProcessID, "another spelling of its number could replace their answer")
	case body.By == nil && c.Fence == nil:
		return deniedByApprovers(body.ProcessID, "only the holder of its lease may close that without an answer")
	case body.By != nil && !slices.ContainsFunc(s.namesOf(c.Caller, body), func(name string) bool { return slices.Contains(approvers, name) }):
		return deniedByApprovers(body.ProcessID, body.By.Name+" is not one of them: answer as "+strings.Join(approvers, " or "))
	}
	return nil
}

func deniedByApprovers(id, why string) *registry.Error {
	return registry.Errorf(registry.CodePermissionDenied, registry.Fields{ProcessID: id, Field: "approvers"}, "job `%s` has a question with approvers, and %s", id, why)
}

func (s *state) isSessionToken(caller *Caller) bool {
	if caller == nil {
		return false
	}
	t := s.liveToken(caller.TokenID, s.ClockMs)
	return t != nil && t.Role == registry.RoleSession
}

// namesOf returns the full names under which a caller answers.
func (s *state) namesOf(caller *Caller, answer *AppendEvent) []string {
	if caller == nil {
		return answer.AnswerAs
	}
	t := s.liveToken(caller.TokenID, s.ClockMs)
	switch {
	case t == nil:
		return []string{caller.Name}
	case t.Role == registry.RoleSession && strings.Contains(t.Name, "/"):
		return nil // with a slash, token/web could spell the name of a session of token/web/admin
	}
	return append([]string{caller.Name}, t.Groups...)
}

// approversOf returns the approvers of the round with a number, open or not, or nil.
func (p *process) approversOf(number uint64) []string {
	if q := p.lastQuestion(number); q != nil {
		return q.Approvers(p.findEvent)
	}
	return nil
}

func (p *process) hasApprovers() bool {
	return p.asked && slices.ContainsFunc(p.events, func(e *event) bool { return rules.ApproversIn(&e.ProcessEvent) != nil })
}
