package embedded

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
)

// slowRead delays the first read after the first append, with which a restarted node applies its old entries.
type slowRead struct {
	raft.LogStore
	appended, delayed atomic.Bool
	began             chan struct{}
}

func (s *slowRead) StoreLogs(logs []*raft.Log) error {
	s.appended.Store(true)
	return s.LogStore.StoreLogs(logs)
}

func (s *slowRead) GetLog(index uint64, log *raft.Log) error {
	if s.appended.Load() && !s.delayed.Swap(true) {
		close(s.began)
		// This outlasts a node's wait for Raft, and the next node's wait for the data directory.
		time.Sleep(7 * time.Second)
	}
	return s.LogStore.GetLog(index, log)
}

func TestClose_WaitsUntilTheDataDirectoryIsFree(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	config := Config{DataDir: t.TempDir()}
	first := start(t, config)
	submit(t, first.Client(), "job")
	check(t, first.Close())

	log := &slowRead{began: make(chan struct{})}
	slow := start(t, config, func(c *node.Config) {
		c.WrapLogStore = func(inner raft.LogStore) raft.LogStore {
			log.LogStore = inner
			return log
		}
	})
	<-log.began
	check(t, slow.Close())
	start(t, config)
}
