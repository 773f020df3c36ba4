package cluster

import (
	"encoding/binary"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"github.com/holdfast-registry/holdfast/cluster/internal/raftfix"
)

// election requests votes from one node of a cluster that has lost its leader.
type election struct {
	t     *testing.T
	c     *testCluster
	voter string
	// by is the node whose transport sends the requests.
	by *Node
}

func newElection(t *testing.T) *election {
	c := newTestCluster(t, 3, nil)
	leader := c.leader()
	mustRegister(t, leader, "acked")
	voter, by := c.others(leader)[0], c.others(leader)[1]
	c.eventually("the voter has it", func() bool { return voter.replica.applied.Load() >= leader.replica.applied.Load() })
	c.network.connect(leader.config.ID, voter.config.ID, false)
	return &election{t, c, voter.config.ID, by}
}

// ask requests a vote in a term, for a candidate whose log is either ahead of the voter's or nearly
// empty.
func (e *election) ask(term uint64, candidate string, further bool) (granted bool) {
	e.t.Helper()
	request := &raft.RequestVoteRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(candidate), Addr: []byte(candidate)},
		Term:      term, LastLogIndex: 1, LastLogTerm: 1, LeadershipTransfer: true,
	}
	if further {
		request.LastLogTerm = term
	}
	var answer raft.RequestVoteResponse
	e.c.eventually("the voter answers", func() bool {
		// Pooled connections are stale after the voter restarts.
		return e.by.config.Transport.RequestVote(raft.ServerID(e.voter), "", request, &answer) == nil
	})
	return answer.Granted
}

// whileStopped stops the voter and opens its stable store.
func (e *election) whileStopped(do func(values *bbolt.Bucket) error) {
	e.t.Helper()
	e.c.stop(e.voter)
	db, err := bbolt.Open(filepath.Join(e.c.dir, e.voter, stableFile), 0, nil)
	if err != nil {
		e.t.Fatal(err)
	}
	defer db.Close()
	if err := db.Update(func(tx *bbolt.Tx) error { return do(tx.Bucket([]byte("conf"))) }); err != nil {
		e.t.Fatal(err)
	}
}

// TestStableStore_IgnoresPartialVote stops a node between Raft's two writes of a vote.
func TestStableStore_IgnoresPartialVote(t *testing.T) {
	simulate(t, func(t *testing.T) {
		e := newElection(t)
		voter := e.c.node(e.voter)
		term := voter.raft.CurrentTerm() + 5
		for _, question := range []struct {
			candidate        string
			further, granted bool
		}{{"n1", false, false}, {"n1", true, true}, {"n1", true, true}, {"n2", true, false}} {
			if granted := e.ask(term, question.candidate, question.further); granted != question.granted {
				t.Errorf("%+v: %v", question, granted)
			}
		}
		if err := voter.config.Storage.store.SetUint64(raftfix.KeyVoteTerm, term+1); err != nil {
			t.Fatal(err)
		}
		e.c.stop(e.voter)
		e.c.start(e.voter, e.c.peers)
		if e.ask(term+1, "n1", false) {
			t.Errorf("the vote for n1 in term %d became one in term %d", term, term+1)
		}
	})
}

// TestStableStore_IgnoresPartialVoteOfEarlierVersion starts a node whose stable store has an earlier vote for n1
// and only the term of the next vote.
func TestStableStore_IgnoresPartialVoteOfEarlierVersion(t *testing.T) {
	simulate(t, func(t *testing.T) {
		e := newElection(t)
		term := e.c.node(e.voter).raft.CurrentTerm() + 5
		e.whileStopped(func(values *bbolt.Bucket) error {
			for key, value := range map[string][]byte{
				string(raftfix.KeyVoteCandidate): []byte("n1"), string(raftfix.KeyVoteTerm): binary.BigEndian.AppendUint64(nil, term), "CurrentTerm": binary.BigEndian.AppendUint64(nil, term),
			} {
				if err := values.Put([]byte(key), value); err != nil {
					return err
				}
			}
			return nil
		})
		e.c.start(e.voter, e.c.peers)
		if e.ask(term, "n1", false) {
			t.Error("a vote for a node that has next to nothing")
		}
		if e.ask(term, "n2", true) {
			t.Error("a second vote in the term of one from before the start")
		}
		for range 2 { // an answer can be lost
			if !e.ask(term+1, "n2", true) {
				t.Error("no vote in the next term")
			}
		}
	})
}
