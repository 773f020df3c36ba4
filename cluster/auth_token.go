package cluster

import (
	"github.com/holdfast-registry/holdfast/fsm"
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
