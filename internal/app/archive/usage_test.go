package archive

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// spend runs a job, which records one step with some usage and then finishes.
func (s *site) spend(id string, step journal.Path, tokens uint64, output registry.ProcessAwaitOutput) {
	s.Helper()
	ctx := s.Context()
	claim, err := s.cluster.ClaimProcessLease(ctx, id, client.LocalOwner("w"), 60_000)
	s.must(err)
	usage := journal.Units{"tokens": tokens, "microdollars": 1000 * tokens}
	request, err := (&journal.Entry{Kind: journal.KindResult, Path: step, Value: registry.JSON("1"), Settlement: journal.Settlement{Usage: usage}}).Request()
	s.must(err)
	_, err = s.cluster.AppendEvent(ctx, id, request, claim.Acquired.Fence())
	s.must(err)
	_, err = s.cluster.CompleteProcess(ctx, id, output, claim.Acquired.Fence())
	s.must(err, s.cluster.CompleteProcessLease(ctx, registry.ProcessLeaseCompletion{ProcessID: id, LeaseToken: claim.Acquired.LeaseToken}))
}

// runAgents spends 1,101 tokens in jobs of the kind agent, and 10 in one of the kind search. The job
// "agent" is continued, and later its ID is used again.
func (s *site) runAgents() {
	ctx := s.Context()
	success := registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}
	agent, child := journal.NewJob("agent", "agent", registry.JSON("1")), journal.NewJob("child", "search", registry.JSON("1"))
	agent.Budget = &registry.Budget{Amounts: []registry.Amount{{Unit: "tokens", Value: 5000}}}
	child.Parent, child.Provenance.CausedBy = &registry.ParentLink{Name: "part"}, &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: "agent"}
	for _, job := range []registry.ProcessRegistration{agent, child} {
		_, err := s.cluster.RegisterProcess(ctx, job)
		s.must(err)
	}
	s.spend("child", "search", 10, success)
	s.spend("agent", "plan", 1, registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassExecution, Code: "down"})
	s.nowMs++
	_, err := s.cluster.ContinueProcess(ctx, "agent", registry.Continuation{})
	s.must(err)
	s.spend("agent", "draft", 100, success)
	s.nowMs++
	s.prune()
	_, err = s.cluster.RegisterProcess(ctx, agent)
	s.must(err)
	s.spend("agent", "draft", 1000, success)
}

// manualQuery returns the query of the manual whose comment has a title.
func (s *site) manualQuery(title string) string {
	page, err := os.ReadFile("../../../docs/operations/archive.md")
	s.must(err)
	return strings.TrimSuffix(regexp.MustCompile("(?s)-- [0-9. ]*"+title+"\n.*?;").FindString(string(page)), ";")
}

func TestUsage(t *testing.T) {
	onBoth(t, func(s *site) {
		s.finish("before")
		s.archive()
		s.runAgents()
		s.archive()
		s.want(`SELECT (details->'usage'->'own'->>'tokens') || '/' || (details->'usage'->'tree'->>'tokens') || '/' || (details->'budget'->'amounts'->>'tokens')
			FROM jobs WHERE job_id = 'agent' ORDER BY generation`, "1/11/5000 101/111/5000 1000/1000/5000")
		s.want(`SELECT name || ':' || (payload->'usage'->>'tokens') FROM steps JOIN events USING (job_id, generation, revision, finished_at, sequence)
			WHERE job_id = 'agent' ORDER BY generation, sequence`, "plan:1 plan:1 draft:100 draft:1000")
		s.want(`SELECT count(*) FROM jobs WHERE job_id = 'before' AND details IS NULL`, "1")
		// The previous release's archivers stop at any other version.
		s.want(`SELECT schema_version FROM archive_state`, "1")

		title := "Cost by kind in SQLite"
		if _, ok := s.db.dialect.(*postgres); ok {
			title = "Cost by kind"
			s.want(fmt.Sprintf("SELECT name || ':' || tokens FROM (%s) AS result", s.manualQuery("The steps that use the most tokens")), "draft:1100 search:10 plan:1")
		}
		s.want(fmt.Sprintf("SELECT kind || ':' || tokens || ':' || CAST(round(1000 * dollars) AS bigint) FROM (%s) AS result", s.manualQuery(title)), "agent:1101:1101 search:10:10")
	})
}
