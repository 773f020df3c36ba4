package cluster

import (
	"context"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// maxTokenContactMs is how long a node may go without leader contact before [Node.TokenOf] rejects
// all tokens.
const maxTokenContactMs = 5000

// TokenOf returns the valid access token for a secret, or nil. A node that has lost contact with
// the leader cannot know which tokens were revoked, and returns nil for all of them.
func (n *Node) TokenOf(secret string) *registry.Token {
	if n.raft.lastContactMs() > maxTokenContactMs {
		return nil
	}
	return n.LastTokenOf(secret)
}

// LastTokenOf is like [Node.TokenOf], but uses the last known tokens even without leader contact.
// It is for calls that ask a node about itself, which must work during an outage.
func (n *Node) LastTokenOf(secret string) (token *registry.Token) {
	n.replica.machine.Read(func(v fsm.View) { token = v.TokenOf(secret, n.config.Clock.WallMs()) })
	return token
}

// CheckToken returns Unauthenticated if the caller's token has expired or was revoked, or Overloaded
// if the caller is a person, who may be able to sign in again. A call that waits checks the token after
// each read, because a revocation could follow an earlier check.
func (n *Node) CheckToken(ctx context.Context) (err error) {
	n.replica.machine.Read(func(v fsm.View) { err = n.checkToken(ctx, v) })
	return err
}

func (n *Node) checkToken(ctx context.Context, v fsm.View) error {
	caller := registry.OptionsFrom(ctx).Caller
	if caller == nil || caller.TokenID == "" || v.TokenValid(caller.TokenID, n.config.Clock.WallMs()) {
		return nil
	}
	return rules.ErrTokenLost(caller)
}

// AnswerAs returns [Config.AnswerAs].
func (l nodeLog) AnswerAs() []string { return l.config.AnswerAs }
