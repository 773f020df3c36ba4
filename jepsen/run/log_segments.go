package run

import (
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// fullLogBytes is the size at which a node starts a new log segment.
const fullLogBytes = 16 << 20

// logFiles detects the log segments that nodes fill.
type logFiles struct {
	recorder *history.Recorder
	// noted has the paths of full segments. The value is true once a later segment was seen.
	noted map[string]bool
}

// look records each full segment of a node that has a later segment.
func (l *logFiles) look(node, dataDir string) {
	dir := filepath.Join(dataDir, "log")
	entries, _ := os.ReadDir(dir) // a fault may have removed the directory
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		if info, err := entry.Info(); err == nil && info.Size() >= fullLogBytes && !l.noted[path] {
			l.noted[path] = false
		}
		// Names begin with the first index, padded with zeros.
		for full, noted := range l.noted {
			if !noted && filepath.Dir(full) == dir && full < path {
				l.noted[full] = true
				l.recorder.FullLog(history.FullLog{Node: node, File: filepath.Base(full)})
			}
		}
	}
}

// watchLogFiles polls the log segments until stop is called, because a snapshot may soon delete a
// full one. On volumes it looks only at the end, because an open directory would keep a nemesis
// from unmounting them.
func (r *run) watchLogFiles() (stop func()) {
	files := &logFiles{recorder: r.recorder, noted: make(map[string]bool)}
	look := func() {
		for _, n := range r.cluster.Nodes() {
			files.look(n.ID, n.DataDir)
		}
	}
	var watching sync.WaitGroup
	stopped := make(chan struct{})
	watching.Go(func() {
		defer look()
		for {
			select {
			case <-stopped:
				return
			case <-time.After(100 * time.Millisecond):
				if !r.onVolumes {
					look()
				}
			}
		}
	})
	return func() {
		close(stopped)
		watching.Wait()
	}
}
