package cluster

import (
	"bufio"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/holdfast-registry/holdfast/cluster/wal"
	"github.com/holdfast-registry/holdfast/internal/core/fsync"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// maxBackups limits concurrent backups, because each one pins a version of the state in memory
	// until it has been read.
	maxBackups      = 2
	backupPartBytes = 256 << 10
)

// keyBackup is the stable store key for the time of this node's last backup, in epoch milliseconds.
var keyBackup = []byte("holdfast/backup")

// SaveBackup implements [registry.Admin].
func (n *Node) SaveBackup(ctx context.Context, receive func(registry.BackupPart) error) error {
	defer n.backups.Add(-1)
	if n.backups.Add(1) > maxBackups {
		return registry.Errorf(registry.CodeOverloaded, registry.Fields{RetryAfterMs: new(uint64(1000)), Limit: new(uint64(maxBackups))},
			"node %s is already streaming %d backups: wait for one to finish, or use another node", n.config.ID, maxBackups)
	}
	if err := n.CatchUp(ctx); err != nil {
		return err
	}
	if err := n.replica.notBroken(); err != nil {
		return err
	}
	snapshot := n.replica.machine.Snapshot()
	readsFormat := registry.OptionsFrom(ctx).BackupFormat
	if n.config.BackupValues != nil {
		snapshot.IncludeValues(n.config.BackupValues(ctx), readsFormat)
	}
	parts := bufio.NewWriterSize(writerFunc(func(data []byte) (int, error) {
		if err := ctx.Err(); err != nil {
			return 0, err
		}
		part := registry.BackupPart{Data: data}
		part.Processes, part.AllProcesses = snapshot.Progress()
		return len(data), receive(part)
	}), backupPartBytes)
	if err := errors.Join(snapshot.WriteBackup(parts, readsFormat), parts.Flush()); err != nil {
		return err
	}
	if err := snapshot.CheckValues(); err != nil {
		return err
	}
	now := n.config.Clock.WallMs()
	n.backedUpMs.Store(now)
	if err := n.config.Storage.store.SetUint64(keyBackup, now); err != nil {
		n.logger.Warn("failed to record backup time; the backup metric will be stale after a restart", "error", err)
	}
	return nil
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// WriteFile atomically creates or replaces a file. The data is written to path.*.partial and
// renamed once it has been synced, so an existing file stays intact until then.
func WriteFile(path string, write func(io.Writer) error) error {
	return WriteFileWithSuffix(path, func(w io.Writer) (string, error) { return "", write(w) })
}

// WriteFileWithSuffix is like [WriteFile], but appends the result of write to the file's final name.
func WriteFileWithSuffix(path string, write func(io.Writer) (suffix string, err error)) error {
	dir := filepath.Dir(path)
	// A unique name keeps concurrent writers to the same path apart.
	partial, err := os.CreateTemp(dir, filepath.Base(path)+".*.partial")
	if err != nil {
		return err
	}
	suffix, err := write(partial)
	if err == nil {
		err = fsync.File(partial)
	}
	if err = errors.Join(err, partial.Close()); err == nil {
		err = os.Rename(partial.Name(), path+suffix)
	}
	if err != nil {
		return errors.Join(err, os.Remove(partial.Name()))
	}
	return wal.SyncFolder(dir)
}
