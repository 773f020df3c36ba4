package jobapi

import (
	"context"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// MinCacheBytes is the size of the cache under a small quota.
const MinCacheBytes = minCacheBytes

// InspectJournal calls inspect with the journal that a request for a job would get.
func (s *Service) InspectJournal(ctx context.Context, job *registry.ProcessRecord, inspect func(*journal.Journal)) error {
	ctx, done := s.begin(ctx)
	defer done()
	j, err := s.journals.open(ctx, job)
	if err != nil {
		return err
	}
	defer j.Unlock()
	inspect(j.Journal)
	return nil
}
