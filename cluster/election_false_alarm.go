package cluster

import (
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
)

// suspensionTime is how long the cluster holds no fast elections after one has deposed a living leader. A
// proxy that restarts looks like a crash, and would otherwise cause an election each time.
const suspensionTime = 30 * time.Minute

// suspension is the period after a false alarm. Members tell each other the remaining time in their greetings.
type suspension struct {
	mu   sync.Mutex
	ends time.Time
}

func (s *suspension) left() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return max(0, time.Until(s.ends))
}

// begin starts the suspension, and reports whether it did. It extends none that is under way, or members
// would prolong each other's by the time that a greeting takes.
func (s *suspension) begin(length time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if length <= 0 || time.Until(s.ends) > 0 {
		return false
	}
	s.ends = time.Now().Add(min(length, suspensionTime))
	return true
}

// checkAlarm waits for a deposed leader to reappear, and suspends fast elections if it has not restarted.
func (c *crashWatch) checkAlarm(s suspicion, campaigned bool) {
	began := time.Now()
	for delay := handshakeFast; retry.Sleep(c.living, delay); delay = min(2*delay, handshakeSlow) {
		if _, _, isMember := c.raft.member(s.leader); !isMember {
			return
		}
		if c.raft.CurrentTerm() == s.term {
			if time.Since(began) > c.config.Timing.Election {
				return // the poll has led to no election
			}
			continue
		}
		if !campaigned && c.elections.promptedTerm.Load() != s.term+1 {
			return // the poll has failed, and the timeouts have caused this election
		}
		firstTerm, reappeared := c.firstTermOf(s.leader)
		if !reappeared {
			continue
		}
		if firstTerm <= s.term {
			c.suspend(s)
		}
		return
	}
}

// firstTermOf greets a member, and returns the first term in which its current process could lead.
func (c *crashWatch) firstTermOf(id string) (term uint64, ok bool) {
	for _, addr := range c.handshakes.addressesOf(id) {
		if c.handshakes.handshake(c.living, id, addr) == nil {
			greeting, ok := c.handshakes.identity.lastGreeting(id)
			// A node that is starting or stopping names no cluster.
			return greeting.FirstTerm, ok && greeting.ClusterID != ""
		}
	}
	return 0, false
}

func (c *crashWatch) suspend(s suspicion) {
	if c.handshakes.suspension.begin(suspensionTime) {
		c.logger.Warn("fast elections are suspended, because one has deposed a leader that had not crashed; "+
			"if a proxy or firewall between the nodes resets their connections, set --fast-elections=false",
			"leader", s.leader, "term", s.term, "for", suspensionTime)
	}
	// A member that misses this cannot win a poll without a node that knows.
	_ = c.handshakes.handshakeMembers(c.living)
}
