package pgtest

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
)

// pristine is what initdb has written for the first server. Later servers get a copy, because initdb
// needs more CPU than most tests. It is held in memory, so that no files outlive the process.
var pristine struct {
	sync.Mutex
	entries []dataEntry
}

type dataEntry struct {
	path    string
	isDir   bool
	content []byte
}

// initData creates the data directory.
func (p *Postgres) initData() (err error) {
	pristine.Lock()
	defer pristine.Unlock()
	if pristine.entries != nil {
		return p.writeData(pristine.entries)
	}
	initdb := p.command(filepath.Join(p.bin, "initdb"), "--pgdata=data", "--username=test", "--auth=trust", "--encoding=UTF8", "--locale=C", "--no-sync")
	if output, err := initdb.CombinedOutput(); err != nil {
		return fmt.Errorf("initdb: %w\n%s", err, output)
	}
	pristine.entries, err = p.readData()
	return err
}

func (p *Postgres) readData() (entries []dataEntry, err error) {
	dir := os.DirFS(p.dir)
	err = fs.WalkDir(dir, "data", func(path string, found fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		entry := dataEntry{path: path, isDir: found.IsDir()}
		if !entry.isDir {
			entry.content, err = fs.ReadFile(dir, path)
		}
		entries = append(entries, entry)
		return err
	})
	if err != nil {
		return nil, err
	}
	return entries, nil
}

func (p *Postgres) writeData(entries []dataEntry) (err error) {
	for _, entry := range entries {
		path := filepath.Join(p.dir, entry.path)
		if entry.isDir {
			err = os.Mkdir(path, 0o700)
		} else {
			err = os.WriteFile(path, entry.content, 0o600)
		}
		if err == nil && os.Getuid() == 0 {
			err = os.Chown(path, nobody, nobody)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
