package cluster

import (
	"cmp"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// started is when this process began.
var started = time.Now()

// localRaft is this node's Raft instance, with the queries that the library lacks.
type localRaft struct {
	// Raft may be nil until started is set.
	*raft.Raft
	started atomic.Bool
	opened  time.Time
	// firstTerm is the first term in which this process can lead.
	firstTerm uint64
	// heardWhileBusy is when a heartbeat last arrived while Raft's main loop was busy.
	heardWhileBusy atomic.Pointer[time.Time]
	reloading      sync.Mutex
}

// servers returns the latest configuration, which may not be committed yet.
func (r *localRaft) servers() []raft.Server {
	future := r.GetConfiguration()
	if future.Error() != nil {
		return nil
	}
	return future.Configuration().Servers
}

// votersOf returns the voters among servers, except the one with the given ID.
func votersOf(servers []raft.Server, except string) []raft.Server {
	return slices.DeleteFunc(slices.Clone(servers), func(s raft.Server) bool { return s.Suffrage != raft.Voter || string(s.ID) == except })
}

// member returns a node's address and suffrage in the latest configuration.
func (r *localRaft) member(id string) (addr string, voter, ok bool) {
	for _, server := range r.servers() {
		if string(server.ID) == id {
			return addrOf(server), server.Suffrage == raft.Voter, true
		}
	}
	return "", false, false
}

// leaderID returns "" if this node knows of no leader.
func (r *localRaft) leaderID() string {
	// Raft forgets a silent leader when a follower's timeout passes, but never while it is a candidate.
	if r.State() == raft.Candidate && r.sinceContact(r.opened) > r.ReloadableConfig().HeartbeatTimeout {
		return ""
	}
	_, id := r.LeaderWithID()
	return string(id)
}

// sinceContact returns the time since this node last heard from a leader, or since fallback if it never has.
func (r *localRaft) sinceContact(fallback time.Time) time.Duration {
	last := r.LastContact()
	if heard := r.heardWhileBusy.Load(); heard != nil && heard.After(last) {
		last = *heard
	}
	return time.Since(cmp.Or(last, fallback))
}

// lastContactMs returns the time since the last leader contact, or 0 on the leader.
func (r *localRaft) lastContactMs() uint64 {
	if r.State() == raft.Leader {
		return 0
	}
	return uint64(max(0, r.sinceContact(started).Milliseconds()))
}

// silence returns the time since the last leader contact, or 0 if this node is not a follower.
func (r *localRaft) silence() time.Duration {
	if r.State() != raft.Follower {
		return 0
	}
	return r.sinceContact(r.opened)
}

// lastEntry returns what Raft compares in a vote: the end of the log, or of a later snapshot.
func (r *localRaft) lastEntry() logEnd {
	stats := r.Stats()
	number := func(name string) uint64 {
		n, _ := strconv.ParseUint(stats[name], 10, 64) // Raft has just formatted the number
		return n
	}
	if number("last_log_index") >= number("last_snapshot_index") {
		return logEnd{number("last_log_term"), number("last_log_index")}
	}
	return logEnd{number("last_snapshot_term"), number("last_snapshot_index")}
}

// reload changes Raft's reloadable configuration.
func (r *localRaft) reload(change func(*raft.ReloadableConfig)) error {
	r.reloading.Lock()
	defer r.reloading.Unlock()
	config := r.ReloadableConfig()
	change(&config)
	return r.ReloadConfig(config)
}
