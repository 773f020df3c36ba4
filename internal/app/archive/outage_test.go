package archive

import (
	"context"
	"log/slog"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// leaderless fails the first call of each round, and reports when it came.
type leaderless struct {
	registry.Archiving
	called func()
}

func (l leaderless) GetArchive(context.Context) (registry.Archive, error) {
	l.called()
	return registry.Archive{}, registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "injected")
}

func TestRun_AddsNoBackoffToTheClientsInAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, "sqlite:"+filepath.Join(t.TempDir(), "history.db"))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		last, longest := time.Now(), time.Duration(0)
		cluster := leaderless{s.cluster, func() {
			longest = max(longest, time.Since(last))
			last = time.Now()
		}}
		s.must(Run(ctx, Config{Cluster: cluster, Database: s.db, Logger: slog.New(slog.DiscardHandler)}))
		if longest = max(longest, time.Since(last)); longest > time.Second/2 {
			t.Errorf("the archiver paused for %v", longest)
		}
	})
}
