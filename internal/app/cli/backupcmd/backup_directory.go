package backupcmd

import (
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
)

// This file manages the directory of `backup save --keep`.

// backupName is the time layout of backup file names, which therefore sort chronologically.
const backupName = "holdfast-20060102T150405Z.hfs"

// maxKept caps --keep at a number that no directory reaches.
const maxKept = 1 << 30

// backupsIn returns the complete backups that --keep has written to a directory, oldest first.
func backupsIn(dir string) ([]string, error) { return filesNamed(dir, backupName) }

// filesNamed returns the files whose names have a time layout, oldest first.
func filesNamed(dir, layout string) (files []string, err error) {
	entries, err := os.ReadDir(dir) // in the order of their names
	for _, entry := range entries {
		if _, err := time.Parse(layout, entry.Name()); err == nil {
			files = append(files, filepath.Join(dir, entry.Name()))
		}
	}
	return files, err
}

// newestBackup returns path if it is a file, or the newest backup in it if it is a directory.
func newestBackup(path string) (string, error) {
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		return path, err
	}
	files, err := backupsIn(path)
	if err != nil {
		return "", err
	}
	incomplete, _ := filesNamed(path, backupName+incompleteSuffix) // the directory was just read
	if all := slices.Concat(files, incomplete); len(incomplete) > 0 && strings.HasSuffix(slices.Max(all), incompleteSuffix) {
		return "", fmt.Errorf("the newest backup, %s, lacks large values, and any complete one lacks the latest writes: name one in --from-backup; nothing was changed", slices.Max(all))
	}
	if len(files) == 0 {
		return "", fmt.Errorf("directory %s has no backup named like %s: specify the file", path, backupName)
	}
	newest := files[len(files)-1]
	// The restore reports a corrupt file.
	if summary, err := summarize(newest, math.MaxInt64); err == nil {
		if lost := lastOfLostClusters(files, &summary); lost != nil {
			return "", fmt.Errorf("the newest backup, %s, is of a cluster that has started empty, perhaps in place of the lost one. "+
				"Compare it with %s, using `holdfast backup inspect`, and name one in --from-backup; nothing was changed", newest, strings.Join(lost, " and "))
		}
	}
	return newest, nil
}

// rotate deletes all but keep backups from the directory of newest. It never deletes newest itself, even
// if the clock was set back, nor the results of [lastOfLostClusters], which it returns.
func rotate(newest string, summary *fsm.Summary, keep int) (lost []string, err error) {
	others, err := backupsIn(filepath.Dir(newest))
	if err != nil {
		return nil, err
	}
	others = slices.DeleteFunc(others, func(file string) bool { return file == newest })
	lost = lastOfLostClusters(others, summary)
	for _, old := range others[:max(0, len(others)-keep+1)] {
		if !slices.Contains(lost, old) {
			err = errors.Join(err, os.Remove(old))
		}
	}
	return lost, errors.Join(err, removePartials(filepath.Dir(newest)))
}

// lastOfLostClusters returns the last intact backup of each other cluster, unless that of the newest backup
// was recovered. Nodes that have lost their disks form an empty cluster, whose scheduled backups must
// not displace the only copy of the data.
func lastOfLostClusters(files []string, newest *fsm.Summary) (lost []string) {
	// Only a recovery records a takeover at index 1. A backup of format 1 has no takeovers.
	if len(newest.Takeovers) == 0 || newest.Takeovers[0].Index == 1 {
		return nil
	}
	if len(files) == 0 || clusterOf(files[0]) == newest.ClusterID { // the usual case reads one file
		return nil
	}
	seen := map[string]bool{"": true, newest.ClusterID: true}
	for _, file := range slices.Backward(files) {
		if id := clusterOf(file); !seen[id] && isIntact(file) {
			seen[id] = true
			lost = append(lost, file)
		}
	}
	return lost
}

func isIntact(file string) bool {
	_, err := summarize(file, math.MaxInt64)
	return err == nil
}

// clusterOf returns the cluster ID in a backup, or "" if that is unreadable.
func clusterOf(file string) string {
	start, _ := summarize(file, positionBytes) // an incomplete read always fails
	return start.ClusterID
}

// positionBytes covers the header of a backup and its first compressed block, of at most 128 KiB.
const positionBytes = 129 << 10

func summarize(path string, limit int64) (fsm.Summary, error) {
	file, err := os.Open(path)
	if err != nil {
		return fsm.Summary{}, err
	}
	defer file.Close()
	return fsm.SummarizeSnapshot(io.LimitReader(file, limit))
}

// removePartials deletes the files of killed backups, which have payloads too, once no backup could
// still be writing them.
func removePartials(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		name, isPartial := strings.CutSuffix(entry.Name(), ".partial")
		began, notOurs := time.Parse(backupName, strings.TrimSuffix(name, filepath.Ext(name)))
		if isPartial && notOurs == nil && time.Since(began) > maxBackupTime {
			err = errors.Join(err, os.Remove(filepath.Join(dir, entry.Name())))
		}
	}
	return err
}
