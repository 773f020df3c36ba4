//go:build unix && slow

package e2e_test

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

// TestErasure_AsTheManualSays puts a marker wherever a job stores text, runs the commands and the SQL
// of docs/operations/erasure.md, and searches every file and table.
func TestErasure_AsTheManualSays(t *testing.T) {
	t.Parallel()
	t.Run("idle_with_SQLite", func(t *testing.T) {
		t.Parallel()
		s := newErasureSite(t, 3)
		s.useSQLite()
		s.prepare()
		s.followGuide()
		s.awaitCleanFiles()
		s.checkErased()
	})
	t.Run("busy_with_PostgreSQL", func(t *testing.T) {
		t.Parallel()
		s := newErasureSite(t, 3)
		s.usePostgres()
		s.prepare()
		stopTraffic := s.startTraffic()
		s.followGuide()
		s.awaitCleanFiles()
		stopTraffic()
		s.checkErased()
	})
}

func TestErasure_AgainAfterARestore(t *testing.T) {
	t.Parallel()
	lost := newErasureSite(t, 1)
	lost.cluster.StartAll()
	lost.must("job", "submit", "order", jsonMarker("input"), "--label", erasedLabel)
	lost.saveBackup()
	lost.stopNodes()

	s := newErasureSite(t, 1)
	s.must("recover", "--data-dir", s.cluster.Dir(0), "--peers", "n1="+s.cluster.Addrs()[0], "--from-backup", lost.backupDir, "--hold", "--yes")
	s.wantMarkers("the restored node", searchFiles(t, s.cluster.Dir(0)), "input")
	s.expiring = true
	s.cluster.StartAll()
	s.deleteJobs()
	s.saveBackup()
	s.awaitCleanFiles()
}

func TestErasure_DebounceKeys(t *testing.T) {
	t.Parallel()
	s := newErasureSite(t, 1)
	s.cluster.StartAll()
	submit := func(id, input, label, key string) {
		s.must("job", "submit", "save", input, "--id", id, "--label", label, "--debounce", key, "--debounce-period", "1h")
	}
	submit("first", `"replaced"`, "person=p-1", "doc-17")
	submit("merged", jsonMarker("input"), erasedLabel, "doc-17")
	submit("own", jsonMarker("input"), erasedLabel, "doc-18")
	submit("later", `"stays"`, "person=p-1", "doc-18")
	s.deleteJobs()

	if jobs := s.must("job", "list", "--status", "any", "--output", "json"); strings.Contains(jobs, marker("input")) || !strings.Contains(jobs, "stays") {
		t.Errorf("want only the other person's input:\n%s", jobs)
	}
}

// prepare stores the markers, and shows that the search finds them. Only then does anything expire,
// because a rejected job could otherwise be gone before the search.
func (s *erasureSite) prepare() {
	s.cluster.StartAll()
	noError(s.T, worksql.CreateTables(s.Context(), s.application.DB))
	stopArchiver := s.startArchiver()
	s.must("job", "submit", "echo", `"stays"`, "--id", "bystander", "--label", "person=p-1")
	s.must("job", "cancel", "bystander") // running it would record the worker's ID, which has a marker
	s.storePersonalData()
	s.awaitArchived()
	stopArchiver()
	s.saveBackup()
	s.stopNodes()
	s.checkMarkersAreFound()

	s.expiring = true
	s.cluster.StartAll()
	for i := range s.cluster.Nodes {
		nodetest.Eventually(s.T, "a snapshot has the markers", func() error {
			found := searchFiles(s.T, filepath.Join(s.cluster.Dir(i), "snapshots"))
			if missing := found.lacks(statePlaces...); len(missing) > 0 {
				return fmt.Errorf("the snapshots of node %d lack %v", i+1, missing)
			}
			return nil
		})
	}
}

func (s *erasureSite) checkMarkersAreFound() {
	var segments []string
	for i := range s.cluster.Nodes {
		segments = append(segments, filepath.Join(s.cluster.Dir(i), "log"))
	}
	s.wantMarkers("the Raft log", searchFiles(s.T, segments...), slices.Concat(statePlaces, []string{"rejected_input", "rejected_row"})...)
	s.wantMarkers("the backup", searchFiles(s.T, s.backupDir), statePlaces...)
	s.wantMarkers("the value store", searchFiles(s.T, s.valueDir), "large_input", "moved_result", "rejected_upload")
	s.wantMarkers("the application's database", s.application.searchTables(s.T), "sql_result", "rejected_row", "rejected_signal")
	s.wantMarkers("the nodes' log", searchFiles(s.T, s.nodeLog), auditedPlaces...)
	archived := s.archive.searchTables(s.T)
	for _, table := range []string{"jobs", "steps", "failures", "events"} {
		if len(archived[table]) == 0 {
			s.Errorf("the archive's table %s has no marker", table)
		}
	}
	if s.archive.isSQLite() {
		s.wantMarkers("SQLite's directory", searchFiles(s.T, s.sqliteDir), "result", "rejected_row")
	}
	if s.Failed() {
		s.FailNow()
	}
}

// auditedPlaces are the only ones that a node without TLS may log.
var auditedPlaces = []string{"bulk_reason", "limit_key"}

func (s *erasureSite) wantMarkers(where string, found sightings, places ...string) {
	s.Helper()
	if missing := found.lacks(places...); len(missing) > 0 {
		s.Errorf("before the erasure, %s lacks %v", where, missing)
	}
}

// followGuide leaves no client running. It starts the archiver after the prune, so that the backlog
// holds deleted jobs.
func (s *erasureSite) followGuide() {
	s.must("schedule", "remove", erasedPerson)
	s.must("limit", "remove", marker("limit_key"))
	s.deleteJobs()

	stopRelay := s.startRelay(erasurePeriod)
	defer stopRelay()
	stopArchiver := s.startArchiver()
	defer stopArchiver()
	s.awaitArchived()
	s.runGuideSQL(4, s.archive)
	s.runGuideSQL(5, s.application)
	s.awaitNoMarkers(func() sightings { return s.application.searchTables(s.T) })
	if s.archive.isSQLite() {
		s.runGuideSQL(6, s.archive)
		s.runGuideSQL(6, s.application)
	}
	s.saveBackup()
}

// deleteJobs follows steps 2 and 3.
func (s *erasureSite) deleteJobs() {
	c := s.dial()
	defer c.Close()
	s.runGuideCommands(2)
	s.awaitListed(0)
	s.runGuideCommands(3)
	s.awaitListed(0, "--status", "any")
	bulks, err := registry.Collect(s.Context(), c.ListBulks)
	noError(s.T, err)
	for _, bulk := range bulks {
		s.must("bulk", "remove", fmt.Sprint(bulk.ID))
	}
}

// guideBlock returns the code of one of the guide's numbered steps.
func (s *erasureSite) guideBlock(step int) string {
	pattern := regexp.MustCompile(fmt.Sprintf("(?s)\n### %d\\. .*?```\\w+\n(.*?)```", step))
	match := pattern.FindStringSubmatch(readText(s.T, "../../docs/operations", "erasure.md"))
	if match == nil {
		s.Fatalf("the guide has no code for step %d", step)
	}
	return match[1]
}

func (s *erasureSite) runGuideCommands(step int) {
	for line := range strings.Lines(s.guideBlock(step)) {
		s.must(strings.Fields(line)[1:]...)
	}
}

func (s *erasureSite) runGuideSQL(step int, db searchedDatabase) {
	s.Helper()
	statements := s.guideBlock(step)
	if db.isSQLite() {
		statements = strings.ReplaceAll(statements, "::json", "")
	}
	_, err := db.Exec(statements)
	noError(s.T, err)
}

func (s *erasureSite) startArchiver() (stop func()) {
	return s.start("archive", "run", "--to", s.archive.url, "--linger", "0s")
}

// awaitArchived waits for the jobs that have finished so far. A busy cluster's backlog is never empty.
func (s *erasureSite) awaitArchived() {
	var first, current registry.Archive
	nodetest.Eventually(s.T, "the finished jobs are archived", func() error {
		noError(s.T, json.Unmarshal([]byte(s.must("archive", "status", "--output", "json")), &current))
		if first.ID == "" {
			first = current
		}
		if current.ID == "" || current.Cursor.Position < first.Last {
			return fmt.Errorf("the status is %+v", current)
		}
		return nil
	})
}

func (s *erasureSite) awaitNoMarkers(search func() sightings) {
	s.Helper()
	nodetest.Eventually(s.T, "the markers have expired", func() error {
		if found := search(); len(found) > 0 {
			return fmt.Errorf("found %v", found)
		}
		return nil
	})
}

func (s *erasureSite) awaitCleanFiles() {
	for _, directory := range s.directories() {
		s.awaitNoMarkers(func() sightings { return searchFiles(s.T, directory) })
	}
}

// checkErased repeats the search with the nodes stopped, so that no file moves meanwhile.
func (s *erasureSite) checkErased() {
	for _, command := range [][]string{{"job", "get", "bystander"}, {"archive", "get", "bystander", "--from", s.archive.url}} {
		if output := s.must(command...); !strings.Contains(output, "stays") {
			s.Errorf("%v lacks the data of another person:\n%s", command, output)
		}
	}
	s.stopNodes()
	for _, found := range []sightings{searchFiles(s.T, s.directories()...), s.archive.searchTables(s.T), s.application.searchTables(s.T)} {
		for name, places := range found {
			s.Errorf("%s still has %v", name, places)
		}
	}
	if logged := searchFiles(s.T, s.nodeLog)[s.nodeLog]; !slices.Equal(logged, auditedPlaces) {
		s.Errorf("the nodes have logged %v, want only %v", logged, auditedPlaces)
	}
}
