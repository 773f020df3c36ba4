package archive

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/pgtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
)

// at returns a site with the same cluster and another URL.
func (s *site) at(url string) *site {
	other := newSite(s.T, url)
	other.cluster = s.cluster
	return other
}

// as creates a role, and returns the site as it sees it.
func (s *site) as(role string) *site {
	s.exec("CREATE ROLE " + role + " LOGIN")
	return s.at(strings.Replace(s.url, "test@", role+"@", 1))
}

// archiveOldJob stores a job of a month ago, so that the next one needs new partitions.
func (s *site) archiveOldJob() {
	s.nowMs -= 4 * uint64(week.Milliseconds())
	s.cluster = memory.New(memory.WithClock(func() uint64 { return s.nowMs }))
	s.finish("old")
	s.archive()
	s.nowMs = uint64(time.Now().UnixMilli())
}

func (s *site) wantFound(id string) {
	s.Helper()
	if job, err := s.db.Get(s.Context(), id, 0); job == nil {
		s.Fatalf("%s was not found in %v: %v", id, s.db, err)
	}
}

// The cases share a server, because starting one takes longer than they do.
func TestPostgres_Production(t *testing.T) {
	t.Parallel()
	server := pgtest.Start(t, "fsync=off", "wal_level=logical")
	for name, test := range map[string]func(*site){
		"publication":        testPublication,
		"schema of the role": testSchemaOfTheRole,
		"schema off path":    testSchemaOffPath,
		"libpq parameters":   testLibpqParameters,
		"privileges":         testPrivileges,
		"dead holder":        testDeadHolder,
		"other blocker":      testOtherBlocker,
		"slow holder":        testSlowHolder,
	} {
		url := server.Database("")
		t.Run(name, func(t *testing.T) { test(newSite(t, url)) })
	}
	url := server.Database("")
	t.Run("PgBouncer", func(t *testing.T) { testPgBouncer(newSite(t, server.Pooled(t, url))) })
}

func testPublication(s *site) {
	s.exec(`CREATE PUBLICATION everything FOR ALL TABLES`)
	s.archiveOldJob()
	s.exec(`ALTER TABLE archive_state REPLICA IDENTITY DEFAULT`) // as 0.3.0 created it
	s.finish("new")
	s.archive()
	s.exec(`UPDATE jobs SET lost = true`)
	s.wantJobs("new* old*")
}

func testSchemaOfTheRole(s *site) {
	s.archiveOldJob()
	s.exec(`CREATE SCHEMA cold; ALTER TABLE ` + s.query(`SELECT tableoid::regclass::text FROM jobs`) + ` SET SCHEMA cold`)
	s.exec(`CREATE SCHEMA test; CREATE TABLE test.jobs (id int)`)
	s.finish("new")
	a := s.archiver()
	a.Keep = week
	s.must(a.catchUp(s.Context()))
	s.wantFound("new")
	s.want(`SELECT job_id FROM public.jobs`, "new")
	s.want(`SELECT tablename FROM pg_tables WHERE schemaname = 'test'`, "jobs")
}

func testSchemaOffPath(s *site) {
	s.archive()
	mistyped := s.at(s.url + "&search_path=pubilc")
	mistyped.wantFatal(mistyped.archiver(), "these schemas have an archive: public")
}

func testLibpqParameters(s *site) {
	s = s.at(s.url + "&keepalives=1&keepalives_idle=30&gssencmode=disable&sslcompression=0&hostaddr=127.0.0.1&ssl_min_protocol_version=TLSv1.2" +
		"&work_mem=5MB&options=-c%20search_path%3Dpublic%20-c%20temp_buffers%3D9MB")
	s.archive()
	s.want(`SELECT current_setting('work_mem') || ' ' || current_setting('temp_buffers')`, "5MB 9MB")
}

func testPgBouncer(s *site) {
	s.archive()
	s.exec(`CREATE SCHEMA history; CREATE SCHEMA "Old Jobs"; CREATE SCHEMA ignored`)
	for schema, parameter := range map[string]string{`history`: "&search_path=history", `"Old Jobs"`: "&options=-csearch_path%3D%22Old%5C%20Jobs%22"} {
		other := newSite(s.T, s.url+parameter)
		other.finish("a")
		other.archive()
		other.wantFound("a")
		s.want(`SELECT job_id FROM `+schema+`.jobs`, "a")
	}
	s.want(`SHOW search_path`, `"$user", public`)

	// 0.3.0 has created this archive through a pooler that ignored the parameter.
	upgraded := s.at(s.url + "&search_path=ignored")
	s.finish("b")
	upgraded.archive()
	upgraded.wantFound("b")
	s.wantJobs("b")

	rejected := s.at(s.url + "&work_mem=5MB")
	rejected.wantFatal(rejected.archiver(), "work_mem", "ALTER ROLE")
}

func testPrivileges(s *site) {
	s.must(s.db.migrate(s.Context(), true))
	writer := s.as("writer")
	s.exec(`REVOKE CREATE ON SCHEMA public FROM PUBLIC; GRANT SELECT ON ALL TABLES IN SCHEMA public TO writer`)
	writer.wantFatal(writer.archiver(), "GRANT CREATE ON SCHEMA public TO writer")
	if s.status().ID != "" {
		s.Fatal("the archive was registered")
	}

	s.archiveOldJob()
	a := s.at(writer.url).archiver()
	a.Keep = week
	s.must(a.catchUp(s.Context()))
	_, fixes, found := strings.Cut(s.status().Problem, "run: ")
	if !found {
		s.Fatalf("the status has the problem %q", s.status().Problem)
	}
	s.exec(fixes)
	s.finish("new")
	a.nextSetupCheck, a.nextExpiry = time.Time{}, time.Time{}
	s.must(a.catchUp(s.Context()))
	s.wantJobs("new")
	s.wantProblem(a, "")
}

// wantProblem checks what a renewal of the lease reports.
func (s *site) wantProblem(a *archiver, want string) {
	s.Helper()
	s.must(a.advance(s.Context(), cursor{}))
	if got := s.status().Problem; !strings.Contains(got, want) || want == "" && got != "" {
		s.Fatalf("the status has the problem %q, want %q", got, want)
	}
}

const lockCursor = `UPDATE archive_state SET position = position`

// stall leaves a transaction with a lock in the middle of its next statement, as a vanished host does.
// With forLookup, it is not marked as an archiver's.
func (s *site) stall(purpose purpose, lock string) (pid uint32) {
	conn, err := s.db.db.Conn(s.Context())
	s.must(err)
	tx, err := conn.BeginTx(s.Context(), nil)
	s.must(err)
	s.must(s.db.begin(s.Context(), tx, purpose))
	_, err = tx.Exec(lock)
	s.must(err)
	s.must(conn.Raw(func(driver any) error {
		raw := driver.(*stdlib.Conn).Conn().PgConn()
		pid = raw.PID()
		raw.Frontend().SendParse(&pgproto3.Parse{Query: "SELECT 1"})
		return raw.Frontend().Flush()
	}))
	return pid
}

// impatient returns an archiver to which every waiting session has stalled.
func (s *site) impatient() *archiver {
	p := s.db.dialect.(*postgres)
	p.lockTimeout, p.stallTimeout = 20*time.Millisecond, 0
	return s.archiver()
}

func (s *site) eventuallyCatchUp(a *archiver) {
	s.Helper()
	nodetest.Eventually(s.T, "the archiver has caught up", func() error { return a.catchUp(s.Context()) })
}

func testDeadHolder(admin *site) {
	s := admin.as("member")
	admin.exec(`CREATE ROLE owner ROLE member; GRANT CREATE ON SCHEMA public TO owner; ALTER ROLE member SET role = owner`)
	a := s.impatient()
	s.at(s.url).stall(forCreate, `SELECT pg_advisory_xact_lock(`+schemaLock+`)`)
	s.eventuallyCatchUp(a)

	s.at(s.url+"&application_name=elsewhere").stall(forWrite, lockCursor)
	s.finish("a")
	s.eventuallyCatchUp(a)
	s.wantJobs("a")
	s.wantProblem(a, "")
}

func testOtherBlocker(s *site) {
	s.archive()
	a := s.impatient()
	s.eventuallyCatchUp(a)
	wantSpared := func(pid uint32) {
		s.Helper()
		s.finish(fmt.Sprint(pid))
		for range 3 {
			if a.catchUp(s.Context()) == nil {
				s.Fatal("the session was terminated")
			}
		}
		s.wantProblem(a, fmt.Sprintf("session %d (role test", pid))
		s.exec(fmt.Sprintf(`SELECT pg_terminate_backend(%d)`, pid))
		s.eventuallyCatchUp(a)
	}
	wantSpared(s.at(s.url+"&application_name=psql").stall(forLookup, lockCursor))

	// These have the archiver's application_name.
	wantSpared(s.at(s.url).stall(forLookup, lockCursor))
	wantSpared(s.at(s.url).stall(forLookup, `UPDATE jobs SET input = NULL; LOCK jobs IN SHARE MODE`))
	idle, err := s.at(s.url).db.db.BeginTx(s.Context(), nil)
	s.must(err)
	var pid uint32
	s.must(idle.QueryRow(lockCursor + ` RETURNING pg_backend_pid()`).Scan(&pid))
	wantSpared(pid)

	s.db.dialect.(*postgres).stallTimeout = time.Hour
	wantSpared(s.at(s.url).stall(forWrite, lockCursor))
}

// beforeInsert calls a function in each transaction that stores a batch.
type beforeInsert struct {
	dialect
	call func()
}

func (b beforeInsert) insert(ctx context.Context, tx *sql.Tx, r rows) error {
	b.call()
	return b.dialect.insert(ctx, tx, r)
}

func testSlowHolder(s *site) {
	s.archive()
	s.finish("a")
	a, standby := s.archiver(), s.at(s.url).impatient()
	standby.holder, standby.id, standby.attached = "standby", s.status().ID, true
	s.db.dialect = beforeInsert{s.db.dialect, func() {
		// Without the lease, the standby must spare this transaction.
		_ = standby.unblock(s.Context(), &pgconn.PgError{Code: lockNotAvailable})
		// Releasing the lease makes the next renewal visible.
		s.must(s.cluster.AdvanceArchive(s.Context(), registry.ArchiveProgress{ID: a.id, Holder: a.holder}))
		nodetest.Eventually(s.T, "the lease is renewed", func() error {
			if holder := s.status().Holder; holder != a.holder {
				return fmt.Errorf("the holder is %q", holder)
			}
			return nil
		})
	}}
	s.must(a.catchUp(s.Context()))
	s.wantJobs("a")
}

func TestPostgres_ConfirmsNothingThatTheStandbyMayLack(t *testing.T) {
	t.Parallel()
	server := pgtest.StartWithoutStandby(t)
	s := newSite(t, server.Database(""))
	db := server.Open(s.url)
	s.archive()
	s.finish("a")
	first := s.archiver()
	first.Linger = time.Hour
	s.must(first.catchUp(t.Context()))
	s.wantJobs("a")

	// The next archiver cannot know whether that commit was canceled.
	server.RequireStandby()
	done := make(chan error)
	go func() { done <- s.archiver().catchUp(t.Context()) }()
	waiting := pgtest.AwaitCommit(t, db, 0)
	if status := s.status(); status.Cursor.Position == status.Last {
		t.Error("the finish is confirmed before the standby has it")
	}
	pgtest.Acknowledge(t, db, waiting)
	s.must(<-done)
	if status := s.status(); status.Cursor.Position != status.Last {
		t.Errorf("the finish is not confirmed: %+v", status)
	}
}
