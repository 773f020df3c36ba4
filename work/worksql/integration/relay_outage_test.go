//go:build unix && slow

package integration_test

import (
	"context"
	"database/sql"
	"log/slog"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

// leaderlessOutboxes fails the first call of each round, and reports when it came.
type leaderlessOutboxes struct {
	registry.Outboxes
	called func()
}

func (l leaderlessOutboxes) AcquireOutbox(context.Context, registry.OutboxClaim) (registry.OutboxLease, error) {
	l.called()
	return registry.OutboxLease{}, registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "injected")
}

func TestRelay_AddsNoBackoffToTheClientsInAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, err := sql.Open("sqlite", filepath.Join(t.TempDir(), "shop.db")+"?_pragma=synchronous(OFF)")
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		last, longest := time.Now(), time.Duration(0)
		cluster := leaderlessOutboxes{called: func() {
			longest = max(longest, time.Since(last))
			last = time.Now()
		}}
		if err := worksql.Relay(ctx, db, cluster, worksql.RelayOptions{Logger: slog.New(slog.DiscardHandler)}); err != nil {
			t.Fatal(err)
		}
		if longest = max(longest, time.Since(last)); longest > time.Second/2 {
			t.Errorf("the relay paused for %v", longest)
		}
	})
}
