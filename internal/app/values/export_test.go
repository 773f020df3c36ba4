package values

import (
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/valuestore"
)

// The tests run probes and sweeps themselves, so the nodes' own probes must not interfere.
func init() { recheckInterval = time.Hour }

// A busy machine must not be taken for a slow store.
func init() { defaultPatience = time.Minute }

func (s *Service) SetPatience(patience time.Duration) { s.patience = patience }

func (s *Service) Probe(ctx context.Context) { s.probe(ctx) }

func (s *Service) SweepAfter(ctx context.Context, elapsed time.Duration) error {
	return s.sweepOnce(ctx, s.node.NowMs()+uint64(elapsed.Milliseconds()), true)
}

func (s *Service) ReclaimAfter(ctx context.Context, elapsed time.Duration) {
	s.reclaim(ctx, s.node.NowMs()+uint64(elapsed.Milliseconds()))
}

func (s *Service) Unreadable() bool { return s.health.get().unreadable }

func (s *Service) SetStore(store valuestore.Store) { s.store = store }
