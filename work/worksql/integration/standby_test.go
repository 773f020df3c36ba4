//go:build unix && slow

package integration_test

import (
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/pgtest"
	"github.com/holdfast-registry/holdfast/work"
)

func TestDo_TrustsNoRowThatTheStandbyMayLack(t *testing.T) {
	t.Parallel()
	server := pgtest.StartWithoutStandby(t)
	server.RequireStandby()
	for driver, open := range postgresSteppers {
		t.Run(driver, func(t *testing.T) {
			url := postgresLedger(t, server)
			j := newStepJob(t, server.Open(url), open(t, url))
			j.start(j.step(j.debit, work.StepAttempts(1)))

			first := pgtest.AwaitCommit(t, j.db, 0)
			_, err := j.db.Exec(`SELECT pg_terminate_backend($1)`, first)
			mustSucceed(t, err)
			second := pgtest.AwaitCommit(t, j.db, first)
			job, err := j.r.GetProcess(t.Context(), j.id)
			if err != nil || job.Status.State.Terminal() {
				t.Fatalf("before the standby has the write, the job is %v: %v", job.Status.State, err)
			}

			pgtest.Acknowledge(t, j.db, second)
			j.completes("1")
			j.wrote(1, 1)
		})
	}
}

func TestRelay_DeliversNoRowThatTheStandbyMayLack(t *testing.T) {
	t.Parallel()
	s := &shop{T: t, server: pgtest.StartWithoutStandby(t)}
	s.db = s.server.Open(s.server.Database(""))
	s.open().startRelay()
	s.runEcho()
	s.expectResult(s.submit("echo", "before"), "before")
	release := s.server.RequireStandby()

	id := s.submit("echo", "during")
	pgtest.AwaitCommit(t, s.db, 0)
	s.expectMissing(id)

	release()
	s.expectResult(id, "during")
}
