package cluster

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// exchange is an AppendEntries request that has had a response.
type exchange struct {
	to       string
	request  *raft.AppendEntriesRequest
	response *raft.AppendEntriesResponse
	took     time.Duration
}

type observedTransport struct {
	*raft.NetworkTransport
	observe func(exchange) error
}

// observeAppends shows a node's exchanges to observe, which loses the response by returning an error.
func observeAppends(config *Config, observe func(exchange) error) {
	config.Transport = observedTransport{config.Transport.(*raft.NetworkTransport), observe}
}

func (o observedTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress, request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse) error {
	began := time.Now()
	if err := o.NetworkTransport.AppendEntries(id, target, request, response); err != nil || request.Term == 0 {
		return err
	}
	return o.observe(exchange{string(id), request, response, time.Since(began)})
}

// The response to an extended request is lost, and the follower compacts its log before the repeat.
func TestResize_RepeatAfterCompactionIsAccepted(t *testing.T) {
	const missed = 200
	for name, test := range map[string]struct {
		newTerm     bool
		wantEntries int64
	}{
		"SameTerm":    {wantEntries: missed},
		"EarlierTerm": {newTerm: true, wantEntries: rules.MinTrailingLogs - 1},
	} {
		simulateSubtest(t, name, func(t *testing.T) {
			var c installCluster
			var armed atomic.Bool
			var repeated, rejected atomic.Int64
			loseFirstLongRequest := func(e exchange) error {
				entries := int64(len(e.request.Entries))
				switch {
				case !armed.Load() || e.to != c.away || e.response.Term > e.request.Term:
				case !e.response.Success && repeated.Load() > 0:
					rejected.Add(1)
				case e.response.Success && entries > maxAppendEntries && repeated.CompareAndSwap(0, entries):
					follower := c.node(e.to)
					applied := follower.replica.awaitApplied(t.Context(), e.request.LeaderCommitIndex)
					if err := errors.Join(applied, follower.TakeSnapshot(t.Context())); err != nil {
						t.Error(err)
					}
					return errors.New("the response was lost")
				}
				return nil
			}
			c.testCluster = newTestCluster(t, 3, func(config *Config) {
				steady(config)
				config.TrailingLogs = rules.MinTrailingLogs
				observeAppends(config, loseFirstLongRequest)
			})
			c.register("first")
			c.away = c.others(c.leader())[0].config.ID
			c.awaitCaughtUp()
			c.partition(c.away)
			for i := range missed {
				c.register(fmt.Sprint("p", i))
			}
			if test.newTerm {
				c.stop(c.away)
				c.newTerm("next")
				c.start(c.away, c.peers)
			}
			armed.Store(true)
			c.heal(c.away)
			c.awaitCaughtUp()
			c.register("last")
			c.awaitCaughtUp()
			// The leader's own entries may add to those that the test has written.
			if got := min(repeated.Load(), missed); got != test.wantEntries || rejected.Load() > 0 {
				t.Errorf("a request had %d entries, want %d, and %d were rejected after it", got, test.wantEntries, rejected.Load())
			}
		})
	}
}
