package cluster

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/registry"
)

// lossyTransport drops and delays a node's outgoing messages.
type lossyTransport struct {
	*raft.NetworkTransport
	// mute drops vote requests.
	mute atomic.Bool
	// heartbeatsTo, when set, is the node that only heartbeats reach.
	heartbeatsTo atomic.Pointer[string]
	// votes, when set, is closed when the votes for this node arrive; voted counts them.
	votes atomic.Pointer[chan struct{}]
	voted atomic.Int32
}

func (l *lossyTransport) loses(id raft.ServerID) bool {
	only := l.heartbeatsTo.Load()
	return only != nil && *only == string(id)
}

func (l *lossyTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if l.loses(id) && args.PrevLogEntry > 0 {
		return errUnreachable
	}
	return l.NetworkTransport.AppendEntries(id, target, args, resp)
}

func (l *lossyTransport) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if l.mute.Load() || l.loses(id) {
		return errUnreachable
	}
	return l.NetworkTransport.RequestPreVote(id, target, args, resp)
}

func (l *lossyTransport) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if l.mute.Load() || l.loses(id) {
		return errUnreachable
	}
	err := l.NetworkTransport.RequestVote(id, target, args, resp)
	if votes := l.votes.Load(); votes != nil && err == nil && resp.Granted {
		l.voted.Add(1)
		<-*votes
	}
	return err
}

// TestHeartbeat_LateVoteElectsNoSecondLeader has a candidate learn of a later term's leader from a
// heartbeat alone, and then receive a delayed vote. Two leaders in one term would write different
// entries at the same indexes, and lose acknowledged writes.
func TestHeartbeat_LateVoteElectsNoSecondLeader(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var mu sync.Mutex
		transports := make(map[string]*lossyTransport)
		c := newTestCluster(t, 3, func(config *Config) {
			mu.Lock()
			defer mu.Unlock()
			transports[config.ID] = &lossyTransport{NetworkTransport: config.Transport.(*raft.NetworkTransport)}
			config.Transport = transports[config.ID]
			if config.ID == "n1" {
				// n1 waits indefinitely for its vote, and campaigns only once the voter has missed the
				// leader for long enough.
				config.Timing.Heartbeat, config.Timing.Election = 600*time.Millisecond, patience
			}
		})
		candidate, leader := c.node("n1"), c.leader()
		for leader == candidate {
			if _, err := candidate.HandOver(t.Context()); err != nil {
				t.Log(err)
			}
			leader = c.leader()
		}
		voter := c.others(leader)[1]
		mustRegister(t, leader, "before")
		c.eventually("the candidate has it", func() bool { return candidate.replica.applied.Load() >= leader.replica.applied.Load() })

		// Partition the leader, and hold the vote for the candidate in flight.
		arrives := make(chan struct{})
		transports["n1"].votes.Store(&arrives)
		transports[voter.config.ID].mute.Store(true)
		c.partition(leader.config.ID)
		c.eventually("the candidate has a vote", func() bool { return transports["n1"].voted.Load() > 0 })
		stood := candidate.raft.CurrentTerm()
		led := make(chan raft.Observation, 1)
		candidate.raft.RegisterObserver(raft.NewObserver(led, false, func(o *raft.Observation) bool { return o.Data == raft.Leader }))

		// The old leader is back and leads a later term.
		transports[leader.config.ID].heartbeatsTo.Store(new("n1"))
		c.heal(leader.config.ID)
		c.eventually("the old leader serves again", func() bool { return leader.raft.CurrentTerm() > stood && leader.leader.isServing() })
		mustRegister(t, leader, "acked")
		c.eventually("a heartbeat has reached the candidate", func() bool { return candidate.raft.CurrentTerm() == leader.raft.CurrentTerm() })
		leadership := leader.leader.leadership.Load()

		close(arrives)
		select {
		case <-led:
			t.Errorf("two nodes lead in term %d; the votes of the second were of term %d", leadership.term, stood)
		case <-time.After(100 * time.Millisecond): // nothing tells that raft has taken no notice of a vote
		}
		transports[leader.config.ID].heartbeatsTo.Store(nil)
		c.eventually("the candidate has what was acknowledged", func() bool {
			_, err := candidate.GetProcess(registry.WithOptions(t.Context(), registry.CallOptions{ReadLevel: registry.Stale}), "acked")
			return err == nil
		})
		if leader.leader.leadership.Load() != leadership {
			t.Error("the leader did not go on")
		}
	})
}

// TestHeartbeat_AnsweredDespiteSlowDisk stalls the disks of both followers, and with them Raft's
// main loop, for longer than the leader's lease. Only heartbeats of the current term get a
// response, since that loop must persist a later term.
func TestHeartbeat_AnsweredDespiteSlowDisk(t *testing.T) {
	simulate(t, func(t *testing.T) {
		stores := make(map[string]*blockingStore)
		c := newTestCluster(t, 3, func(config *Config) {
			noRecords(config)
			stores[config.ID] = &blockingStore{LogStore: config.Storage.LogStore, stuck: make(chan struct{}, 1)}
			config.Storage.LogStore = stores[config.ID]
		})
		leader := c.leader()
		mustRegister(t, leader, "before")
		leadership, followers := leader.leader.leadership.Load(), c.others(leader)
		var unblock []func()
		for _, f := range followers {
			unblock = append(unblock, stores[f.config.ID].block())
			t.Cleanup(unblock[len(unblock)-1])
		}
		written := make(chan error, 1)
		go func() {
			_, err := leader.RegisterProcess(t.Context(), registration("slow"))
			written <- err
		}()
		for _, f := range followers {
			<-stores[f.config.ID].stuck
		}

		slow := followers[0]
		heartbeat := func(term uint64) (answer raft.AppendEntriesResponse, err error) {
			err = leader.config.Transport.AppendEntries(raft.ServerID(slow.config.ID), "", &raft.AppendEntriesRequest{
				RPCHeader: raftHeader(leader), Term: term,
			}, &answer)
			return answer, err
		}
		type reply struct {
			raft.AppendEntriesResponse
			error
		}
		later := make(chan reply, 1)
		go func() {
			answer, err := heartbeat(leadership.term + 1)
			later <- reply{answer, err}
		}()
		var lastSent time.Time
		for begin := time.Now(); time.Since(begin) < 3*leader.config.Timing.LeaderLease; {
			lastSent = time.Now()
			if answer, err := heartbeat(leadership.term); err != nil || !answer.Success || answer.Term != leadership.term {
				t.Fatalf("the leader's heartbeat was answered with %+v, %v", answer, err)
			}
			time.Sleep(time.Millisecond) // a heartbeat takes no simulated time
		}
		if silent := slow.LastContactMs(); time.Duration(silent)*time.Millisecond > time.Since(lastSent)+time.Millisecond {
			t.Errorf("the follower says that it has not heard the leader for %d ms, but it has %v ago", silent, time.Since(lastSent))
		}
		select {
		case got := <-later:
			t.Fatalf("a later term was answered before raft had it: %+v", got)
		default:
		}
		if leader.leader.leadership.Load() != leadership {
			t.Error("the leader gave up")
		}
		for _, end := range unblock {
			end()
		}
		if got := <-later; got.error != nil || !got.Success || got.Term != leadership.term+1 || slow.raft.CurrentTerm() <= leadership.term {
			t.Errorf("the later term was answered with %+v by a node in term %d", got, slow.raft.CurrentTerm())
		}
		<-written
	})
}
