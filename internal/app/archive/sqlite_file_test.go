//go:build unix

package archive

import (
	"os"
	"testing"
)

func TestSQLite_ReadersAndArchiverDoNotBlockEachOther(t *testing.T) {
	t.Parallel()
	path := t.TempDir() + "/history.db"
	s := newSite(t, "sqlite:"+path)
	a := s.archiver()
	s.must(a.catchUp(t.Context()))
	// It is closing a connection that locks out readers, and that would drop this table.
	s.exec(`CREATE TEMP TABLE still_open (id int)`)
	report, err := s.at(s.url).db.db.Query(`SELECT * FROM archive_state`)
	s.must(err)
	s.finish("a")
	s.must(a.catchUp(t.Context()), report.Close(), a.catchUp(t.Context()))
	s.want(`SELECT count(*) FROM still_open`, "0")
	s.want(`PRAGMA busy_timeout`, "10000")

	contents, err := os.ReadFile(path)
	s.must(err, os.WriteFile(path+".copy", contents, 0o600))
	s.at(s.url + ".copy").wantJobs("a")
}

func TestSQLite_ReplacedFileLosesNothing(t *testing.T) {
	t.Parallel()
	path := t.TempDir() + "/history.db"
	s := newSite(t, "sqlite:"+path)
	a := s.archiver()
	s.must(a.catchUp(t.Context()))
	empty, err := os.ReadFile(path)
	s.must(err)
	replace := func() {
		s.db.dialect = sqlite{}
		contents, err := os.ReadFile(path)
		s.must(err, os.WriteFile(path+".new", contents, 0o600), os.Rename(path+".new", path))
	}

	replace()
	s.finish("between")
	s.must(a.catchUp(t.Context()))
	s.db.dialect = beforeInsert{sqlite{}, replace}
	s.finish("during")
	s.must(a.catchUp(t.Context()))
	s.wantJobs("between during")

	// The time is set because that of a file is coarse.
	s.must(os.WriteFile(path, empty, 0o600), os.Chtimes(path, timestamp(1), timestamp(1)))
	s.finish("overwritten")
	s.wantFatal(a, "has gone back")

	s.must(os.Remove(path))
	if a.catchUp(t.Context()) == nil {
		t.Error("the archiver wrote to a deleted file")
	}
}

func TestSQLite_DeletedLogLosesNothing(t *testing.T) {
	t.Parallel()
	path := t.TempDir() + "/history.db"
	s := newSite(t, "sqlite:"+path)
	a := s.archiver()
	s.must(a.catchUp(t.Context()))
	deleteLog := func() {
		s.db.dialect = sqlite{}
		s.must(os.Remove(path+"-wal"), os.Remove(path+"-shm"))
	}
	wantOnDisk := func(id, all string) {
		s.finish(id)
		s.must(a.catchUp(t.Context()))
		contents, err := os.ReadFile(path)
		s.must(err, os.WriteFile(path+id, contents, 0o600))
		s.at(s.url + id).wantJobs(all)
	}

	deleteLog()
	wantOnDisk("between", "between")
	s.db.dialect = beforeInsert{sqlite{}, deleteLog}
	wantOnDisk("during", "between during")
}

func TestSQLite_MovedFileKeepsItsLog(t *testing.T) {
	t.Parallel()
	path := t.TempDir() + "/history.db"
	s := newSite(t, "sqlite:"+path)
	a := s.archiver()
	s.must(a.catchUp(t.Context()))
	// The reader keeps the next job in the log.
	reader := s.at(s.url).db
	report, err := reader.db.Query(`SELECT * FROM archive_state`)
	s.must(err)
	s.finish("a")
	s.must(a.catchUp(t.Context()), os.Rename(path, path+".moved"), report.Close(), reader.Close())

	s.finish("b")
	if a.catchUp(t.Context()) == nil {
		t.Fatal("the archiver wrote to a moved file")
	}
	s.must(os.Rename(path+".moved", path))
	s.archive()
	s.wantJobs("a b")
}
