package archive

import (
	"path/filepath"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestArchive_OmitsARetiredLock(t *testing.T) {
	t.Parallel()
	s, ctx := newSite(t, "sqlite:"+filepath.Join(t.TempDir(), "history.db")), t.Context()
	task := rules.LockRegistration("task", "")
	task.Input.Metadata = registry.JSON("1")
	for _, process := range []registry.ProcessRegistration{task, rules.MarkedLockRegistration("locks/retired", "")} {
		_, err := s.cluster.RegisterProcess(ctx, process)
		s.must(err)
		_, err = s.cluster.CompleteProcess(ctx, process.ID, registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("null")}, nil)
		s.must(err)
	}
	s.archive()
	s.want(`SELECT job_id FROM jobs`, "task")
}
