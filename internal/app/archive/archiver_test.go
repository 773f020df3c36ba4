package archive

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/pgtest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

func TestAnOutageLosesNothing(t *testing.T) {
	onBoth(t, func(s *site) {
		s.finish("earlier")
		s.archive()
		s.finish("reused")
		s.prune()
		s.finish("reused")
		s.register("continued", "null")
		for range 3 {
			s.must(work.Cancel(s.Context(), s.cluster, "continued", "stop"))
			_, err := s.cluster.ContinueProcess(s.Context(), "continued", registry.Continuation{})
			s.must(err)
		}
		s.nowMs += 3 * 24 * 3600_000
		s.prune()
		s.archive()
		s.wantJobs("continued continued continued earlier reused reused")
		if status := s.status(); status.Cursor.Position != status.Last {
			s.Errorf("the backlog remains: %+v", status)
		}
	})
}

// interrupted calls a function once, after a read of the backlog that has found something.
type interrupted struct {
	cluster
	once func()
}

func (c *interrupted) ReadBacklog(ctx context.Context, after cursor, afterEvent uint64) (registry.BacklogPage, error) {
	page, err := c.cluster.ReadBacklog(ctx, after, afterEvent)
	if once := c.once; once != nil && len(page.Finishes) > 0 {
		c.once = nil
		once()
	}
	return page, err
}

func TestAPausedArchiverStoresNothing(t *testing.T) {
	onBoth(t, func(s *site) {
		s.archive()
		s.finish("a")
		paused := s.archiver()
		paused.Cluster = &interrupted{s.cluster, func() {
			s.finish("b")
			s.archive()
			s.exec(`DELETE FROM jobs WHERE job_id = 'a'`) // as its retention would
		}}
		s.must(paused.catchUp(s.Context()))
		s.wantJobs("b")
	})
}

// Covers G20.
func TestRowsOfALostHistoryAreMarked(t *testing.T) {
	onBoth(t, func(s *site) {
		s.startNode()
		s.finish("old")
		s.archive()
		s.register("twice", "null")
		s.finish("waiting")
		older := s.backUpNode()
		s.finish("twice")
		newer := s.backUpNode()
		s.finish("x", "y")
		s.archive()
		s.wantJobs("old twice waiting x y")

		older()
		s.archive()
		s.wantJobs("old twice* waiting x* y*")
		older()
		s.finish("a", "twice", "b", "c") // past the database's position
		s.archive()
		s.wantJobs("a b c old twice twice* waiting x* y*")

		newer()
		s.finish("d")
		s.archive()
		s.wantJobs("a* b* c* d old twice twice* waiting x* y*")
		s.want(`SELECT count(*) FROM archive_ranges WHERE gap`, "0")
	})
}

// Covers G20.
func TestADatabaseThatWentBackStopsTheArchiver(t *testing.T) {
	onBoth(t, func(s *site) {
		s.finish("a")
		a := s.archiver()
		s.must(a.catchUp(s.Context()))
		restore := s.backUpDatabase()
		s.finish("deleted")
		s.prune()
		s.finish("retained")
		s.must(a.catchUp(s.Context()))
		restore()
		s.finish("new")
		a.AcceptGap = "guess"
		a.AcceptGap = s.wantFatal(a, "has gone back", "positions 3 to 4")
		s.wantJobs("a")
		s.must(a.catchUp(s.Context()))
		s.wantJobs("a new retained")
		s.want(`SELECT count(*) FROM archive_ranges WHERE gap`, "1")

		restore()
		s.finish("newer")
		s.wantFatal(a, "has gone back") // a token that was left in a unit file
	})
}

func TestAFailoverOfTheDatabaseWithinTheLingerLosesNothing(t *testing.T) {
	onBoth(t, func(s *site) {
		s.must(s.cluster.SetRetention(s.Context(), registry.RetentionRule{CompletedArchived: true}))
		a := s.archiver()
		a.Linger = 3 * time.Second
		pass := func(wantErr error) {
			s.Helper()
			s.nowMs, a.renewed = s.nowMs+2000, time.Time{}
			s.must(a.catchUp(s.Context()))
			if _, err := s.cluster.GetProcess(s.Context(), "a"); !errors.Is(err, wantErr) {
				s.Fatalf("reading the job: %v, want %v", err, wantErr)
			}
		}
		s.must(a.catchUp(s.Context()))
		failOver := s.backUpDatabase()
		s.finish("a")
		pass(nil)
		s.wantJobs("a")
		pass(nil)
		failOver()
		pass(registry.ErrNotFound)
		s.wantJobs("a")
	})
}

func TestALingerFromBeforeARestoreHoldsNothingUp(t *testing.T) {
	s := newSite(t, "sqlite:"+t.TempDir()+"/history.db")
	s.finish("a")
	a := s.archiver()
	s.must(a.catchUp(t.Context()))
	a.lingering = []lingering{{position: a.tip.Position, untilMs: 24 * 3600_000}}
	s.finish("b")
	s.must(a.catchUp(t.Context()))
	if status := s.status(); status.Cursor.Position != status.Last {
		t.Errorf("the backlog remains: %+v", status)
	}
}

func TestADroppedArchiveResumesOnlyIfTheGapIsAccepted(t *testing.T) {
	onBoth(t, func(s *site) {
		s.finish("a")
		a := s.archiver()
		s.must(a.catchUp(s.Context()), s.cluster.DropArchive(s.Context(), a.id))
		s.finish("b")
		_, err := s.cluster.AppendEvent(s.Context(), "a", registry.ProcessEventAppendRequest{EventType: "work.progress", Payload: registry.JSON("1")}, nil)
		s.must(err)                           // gives it another revision
		s.exec(`UPDATE jobs SET lost = true`) // a row that the cluster turns out to have is not lost
		a.AcceptGap = s.wantFatal(a, "was dropped", "after position 2")
		s.must(a.catchUp(s.Context()))
		s.wantJobs("a b")
	})
}

// renamed is a cluster under another ID, as after a restore.
type renamed struct{ cluster }

func (c renamed) GetArchive(ctx context.Context) (registry.Archive, error) {
	archive, err := c.cluster.GetArchive(ctx)
	archive.ClusterID = "restored"
	return archive, err
}

func (c renamed) ReadBacklog(ctx context.Context, after cursor, afterEvent uint64) (registry.BacklogPage, error) {
	page, err := c.cluster.ReadBacklog(ctx, after, afterEvent)
	page.Archive.ClusterID = "restored"
	return page, err
}

func TestARestoredClusterMustAdoptTheDatabase(t *testing.T) {
	onBoth(t, func(s *site) {
		s.finish("a")
		original, restored := s.archiver(), s.archiver()
		s.must(original.catchUp(s.Context()))
		restored.Cluster = renamed{s.cluster}
		s.wantFatal(restored, "belongs to cluster memory", "--adopt")

		restored.Adopt = true
		s.must(restored.catchUp(s.Context()))
		s.want(`SELECT cluster_id FROM archive_state`, "restored") // although there was nothing to store
		s.finish("b")
		s.wantFatal(original, "belongs to cluster restored")
		s.wantJobs("a")

		original.Adopt = true
		s.must(original.catchUp(s.Context()))
		s.wantJobs("a b")
		s.wantFatal(restored, "belongs to cluster memory") // it adopts only once
	})
}

func TestADatabaseServesOneCluster(t *testing.T) {
	onBoth(t, func(s *site) {
		s.finish("a")
		s.archive()
		empty := newSite(s.T, "sqlite:"+s.TempDir()+"/empty.db")
		empty.cluster = s.cluster
		empty.wantFatal(empty.archiver(), "is empty", "up to position 2", s.db.String())
		if _, err := os.Stat(empty.db.file.path); err == nil {
			s.Error("the wrong database was created")
		}

		s.startNode()
		s.finish("b")
		s.wantFatal(s.archiver(), "has the jobs of cluster memory up to position 2")
		s.must(s.cluster.RegisterArchive(s.Context(), "other", "sqlite:other.db"))
		s.wantFatal(s.archiver(), "of another archive", "sqlite:other.db")
		s.wantJobs("a")

		s.exec(`UPDATE archive_state SET schema_version = schema_version + 1`)
		s.wantFatal(s.archiver(), "upgrade holdfast")
	})
}

// runUntilArchived runs archivers until the backlog is empty.
func (s *site) runUntilArchived(copies int) {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(s.Context())
	defer cancel()
	for range copies {
		running.Go(func() {
			if err := Run(ctx, s.archiver().Config); err != nil {
				s.Error(err)
			}
		})
	}
	nodetest.Eventually(s.T, "the backlog is empty", func() error {
		if status := s.status(); status.ID == "" || status.Cursor.Position != status.Last {
			return fmt.Errorf("%+v", status)
		}
		return nil
	})
}

func TestCopiesThatStartTogetherShareTheWork(t *testing.T) {
	onBoth(t, func(s *site) {
		s.cluster = memory.New()
		s.finish("a", "b")
		s.runUntilArchived(3)
		s.wantJobs("a b")
	})
}

func TestOldRowsExpire(t *testing.T) {
	onBoth(t, func(s *site) {
		const weeks, weekMs = 2*batchWeeks + 3, uint64(week / time.Millisecond)
		s.nowMs -= weeks * weekMs
		s.cluster = memory.New(memory.WithClock(func() uint64 { return s.nowMs }))
		for i := range weeks {
			id := fmt.Sprint(weeks - i)
			s.register(id, "null")
			s.must(work.Signal(s.Context(), s.cluster, id, "go", nil))
			s.finish(id)
			s.nowMs += weekMs
		}
		s.archive()
		s.want(`SELECT count(*) FROM steps`, fmt.Sprint(weeks))

		s.nowMs += 100 * weekMs // a cluster clock that is ahead deletes no more
		a := s.archiver()
		a.Keep = 2*week + time.Minute
		s.must(a.catchUp(s.Context()))
		// PostgreSQL keeps a week until all of it has expired.
		got := s.query(`SELECT job_id FROM jobs ORDER BY finished_at DESC`)
		if got != "1 2" && got != "1 2 3" {
			s.Errorf("the jobs of these weeks ago remain: %s", got)
		}
		s.want(`SELECT job_id FROM steps ORDER BY finished_at DESC`, got)
	})
}

func TestALongQueryHoldsUpOnlyExpiry(t *testing.T) {
	t.Parallel()
	s := newSite(t, pgtest.Start(t, "fsync=off").Database(""))
	s.nowMs -= 4 * uint64(week.Milliseconds())
	s.cluster = memory.New(memory.WithClock(func() uint64 { return s.nowMs }))
	s.finish("old")
	s.archive()
	report, err := s.db.db.Begin()
	s.must(err)
	_, err = report.Exec(`SELECT count(*) FROM jobs, steps`)
	s.must(err)

	s.nowMs = uint64(time.Now().UnixMilli())
	s.finish("new")
	a := s.archiver()
	a.Keep = week
	s.must(a.catchUp(t.Context()))
	s.wantJobs("new old")
	s.must(a.advance(t.Context(), cursor{}))
	if !strings.Contains(s.status().Problem, "lock timeout") {
		t.Errorf("the status has the problem %q", s.status().Problem)
	}
	a.nextExpiry = time.Time{}
	s.must(report.Rollback(), a.catchUp(t.Context()))
	s.wantJobs("new")
}

func TestAnUnsuitableDatabaseIsRejectedBeforeRegistration(t *testing.T) {
	t.Parallel()
	server := pgtest.Start(t, "fsync=off")
	taken := server.Database("")
	newSite(t, taken).exec(`CREATE TABLE jobs (id int); CREATE SCHEMA history`)
	for url, want := range map[string]string{
		server.Database("ENCODING 'LATIN1' TEMPLATE template0"): "LATIN1",
		strings.Replace(taken, "/db", "/unknown", 1):            "does not exist",
		strings.Replace(taken, "test@", "other:secret@", 1):     "other",
		taken:                   "database or schema of their own",
		"sqlite:" + t.TempDir(): "sqlite:",
	} {
		s := newSite(t, url)
		s.wantFatal(s.archiver(), want)
		if s.status().ID != "" {
			t.Errorf("%s was registered", url)
		}
	}
	s := newSite(t, taken+"&search_path=history")
	s.finish("a")
	s.archive()
	s.want(`SELECT job_id FROM history.jobs`, "a")
}

func TestAnEmptiedDatabaseStaysReadyForItsRestore(t *testing.T) {
	onBoth(t, func(s *site) {
		s.archive()
		for _, name := range []string{"jobs", "steps", "failures", "events", "archive_state", "archive_ranges"} {
			s.exec("DROP TABLE " + name)
		}
		s.wantFatal(s.archiver(), "is empty")
		s.exec("CREATE TABLE archive_state (id int)")
	})
}

func TestAnArchiverLeavesAConnectionThatCannotWrite(t *testing.T) {
	t.Parallel()
	s := newSite(t, pgtest.Start(t, "fsync=off").Database(""))
	s.cluster = memory.New()
	s.db.db.SetMaxOpenConns(1)
	s.exec("SET default_transaction_read_only = on")
	s.finish("a")
	s.runUntilArchived(1)
	s.wantJobs("a")
}

func TestATransactionIsDurableAndCannotIdleWhateverTheServerSays(t *testing.T) {
	t.Parallel()
	s := newSite(t, pgtest.Start(t, "fsync=off", "synchronous_commit=off").Database(""))
	var got string
	s.must(s.db.transact(t.Context(), forWrite, func(tx *sql.Tx) error {
		return tx.QueryRow(`SELECT current_setting('synchronous_commit') || ' ' || current_setting('idle_in_transaction_session_timeout')`).Scan(&got)
	}))
	if got != "on 15s" {
		t.Errorf("the settings are %q", got)
	}
}

func TestABacklogLongerThanOneAdvanceIsConfirmed(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	s := newSite(t, "sqlite:"+t.TempDir()+"/history.db")
	for i := range registry.MaxArchiveAdvance + 1 {
		s.finish(fmt.Sprint(i))
	}
	stopped := s.archiver()
	stopped.Linger = time.Minute
	s.must(stopped.catchUp(t.Context()))
	err := s.cluster.AdvanceArchive(t.Context(), registry.ArchiveProgress{ID: stopped.id, Holder: stopped.holder, Stored: stopped.tip})
	if !errors.Is(err, registry.ErrTooLarge) {
		t.Fatalf("one advance over all of it: %v", err)
	}
	s.must(s.cluster.AdvanceArchive(t.Context(), registry.ArchiveProgress{ID: stopped.id, Holder: stopped.holder, Description: "elsewhere"}))
	if got := s.status().Description; got != "elsewhere" {
		t.Errorf("the description is %q", got)
	}
	s.archive()
	if status := s.status(); status.Cursor.Position != status.Last || status.Description != s.db.String() {
		t.Errorf("the archive is %+v", status)
	}
}

func TestNoPasswordIsShown(t *testing.T) {
	for url, want := range map[string]string{
		"postgres://u:secret@h:1/d":                                  "postgres://u@h:1/d",
		" postgresql://u:sec%2Fret@h1:1,h2:2/d?sslmode=disable":      "postgres://u@h1:1,h2:2/d?sslmode=disable",
		"postgres://h/d?password=secret&sslpassword=secret&user=u@x": "postgres://h/d?user=u%40x",
		"postgres://u:sec/ret@h/d":                                   "",
		"postgres://u:sec?ret@h/d":                                   "",
		"postgres://u:secret@h/d?sslmode=maybe":                      "",
		"mysql://u:secret@h/d":                                       "",
		"host=h password=secret":                                     "",
		"sqlite:":                                                    "",
		"sqlite::memory:":                                            "",
		"sqlite:~/history.db":                                        "",
	} {
		db, err := Open(url, true)
		if err == nil && db.String() != want || err != nil && (want != "" || strings.Contains(err.Error(), "sec")) {
			t.Errorf("%s: %v, %v, want %q", url, db, err, want)
		}
	}
}
