package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/hashicorp/raft"
	bbolterrors "go.etcd.io/bbolt/errors"

	"github.com/holdfast-registry/holdfast/cluster/internal/snapshot"
	"github.com/holdfast-registry/holdfast/cluster/wal"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// Folder is a read-only view of the data directory of a stopped node.
type Folder struct {
	NodeID     string `json:"node_id"`
	InstanceID string `json:"instance_id"`
	ClusterID  string `json:"cluster_id,omitempty"`
	// Term is the latest term that the node has seen.
	Term uint64 `json:"term"`
	// LastTerm and LastIndex identify the last entry in the log or in a snapshot. Among several
	// data directories, the one with the highest last term, and then index, has every acknowledged
	// write that any of them has.
	LastTerm  uint64 `json:"last_term"`
	LastIndex uint64 `json:"last_index"`
	// FirstLogIndex and LastLogIndex are the bounds of the log, or 0 if it is empty.
	FirstLogIndex uint64 `json:"first_log_index"`
	LastLogIndex  uint64 `json:"last_log_index"`
	// Members is the latest Raft configuration, committed or not.
	Members   []FolderMember   `json:"members"`
	Snapshots []FolderSnapshot `json:"snapshots"`
	// Lost describes the entries that the cluster has lost, if the directory was set aside to
	// preserve them.
	Lost *registry.LostEntries `json:"lost,omitempty"`

	store files
}

// FolderMember is a cluster member as recorded in a data directory.
type FolderMember struct {
	ID    string `json:"id"`
	Addr  string `json:"addr"`
	Voter bool   `json:"voter"`
}

// FolderSnapshot describes a snapshot in a data directory. Error is set if it is unreadable.
type FolderSnapshot struct {
	Name     string `json:"name"`
	Index    uint64 `json:"index"`
	Term     uint64 `json:"term"`
	Bytes    int64  `json:"bytes"`
	Revision uint64 `json:"revision,omitempty"`
	ClockMs  uint64 `json:"clock_ms,omitempty"`
	Error    string `json:"error,omitempty"`
}

// FolderEntry is a decoded Raft log entry.
type FolderEntry struct {
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
	// Type is "commands", "configuration", or "nothing" for the no-op entry of a new leader.
	Type string `json:"type"`
	// StampMs is the leader's timestamp on an entry of commands.
	StampMs  uint64          `json:"stamp_ms,omitempty"`
	Commands []FolderCommand `json:"commands,omitempty"`
	Members  []FolderMember  `json:"members,omitempty"`
	// Error is set if the entry cannot be decoded.
	Error string `json:"error,omitempty"`
}

// FolderCommand is one command of an entry. Body is the command's type from package fsm.
type FolderCommand struct {
	Name string `json:"name"`
	Body any    `json:"body"`
}

// OpenFolder opens the data directory of a stopped node for inspection. It writes nothing.
func OpenFolder(dir string) (*Folder, error) {
	store, err := openReadOnly(dir)
	if err != nil {
		return nil, err
	}
	f := &Folder{store: store, Lost: readLost(dir)}
	if err := f.read(dir); err != nil {
		return nil, errors.Join(fmt.Errorf("data directory %s: %w", dir, err), store.Close())
	}
	return f, nil
}

func openReadOnly(dir string) (files, error) {
	if err := checkBeginning(dir); err != nil {
		return files{}, err
	}
	path := filepath.Join(dir, stableFile)
	stable, err := openStable(path, true)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return files{}, fmt.Errorf("%s is not a data directory: it has no %s", dir, stableFile)
	case errors.Is(err, bbolterrors.ErrTimeout):
		return files{}, fmt.Errorf("data directory %s is in use: stop the node first, or use `holdfast cluster status` on a running node", dir)
	case err != nil:
		return files{}, fmt.Errorf("open %s: %w", path, err)
	}
	log, err := openLog(dir, stable, wal.OpenReadOnly)
	if err != nil {
		return files{}, errors.Join(err, stable.Close())
	}
	return files{log, stable}, nil
}

// Close releases the data directory.
func (f *Folder) Close() error { return f.store.Close() }

func (f *Folder) read(dir string) (err error) {
	var identity identityRecord
	text, err := f.store.Get(keyIdentity)
	if err == nil {
		err = json.Unmarshal(text, &identity)
	}
	if err != nil {
		return fmt.Errorf("read identity: %w", err)
	}
	f.NodeID, f.InstanceID, f.ClusterID = identity.NodeID, identity.InstanceID, identity.ClusterID
	f.Members, f.Snapshots = []FolderMember{}, []FolderSnapshot{}
	if f.Term, err = f.store.GetUint64([]byte("CurrentTerm")); err != nil {
		return fmt.Errorf("read the term: %w", err)
	}
	if err := f.readSnapshots(filepath.Join(dir, snapshot.Dir)); err != nil {
		return err
	}
	if f.FirstLogIndex, err = f.store.FirstIndex(); err != nil {
		return err
	}
	if f.LastLogIndex, err = f.store.LastIndex(); err != nil {
		return err
	}
	for entry, err := range f.log(f.LastIndex + 1) {
		if err != nil {
			return err
		}
		f.LastIndex, f.LastTerm = entry.Index, entry.Term
		if entry.Type == raft.LogConfiguration {
			f.Members = folderMembers(raft.DecodeConfiguration(entry.Data))
		}
	}
	return nil
}

// readSnapshots reads every snapshot in full and lists them oldest first. It bypasses Raft's
// snapshot store, which would write to the directory.
func (f *Folder) readSnapshots(dir string) error {
	names, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, name := range names {
		term, index, ok := snapshot.ParseName(name.Name())
		if !ok {
			continue
		}
		found := FolderSnapshot{Name: name.Name(), Index: index, Term: term}
		members, err := found.read(filepath.Join(dir, name.Name()))
		if err != nil {
			found.Error = err.Error()
		} else if index > f.LastIndex {
			f.LastIndex, f.LastTerm, f.Members = index, term, members
		}
		f.Snapshots = append(f.Snapshots, found)
	}
	slices.SortFunc(f.Snapshots, func(a, b FolderSnapshot) int {
		return snapshot.NewerFirst(snapshot.Info{ID: b.Name, Term: b.Term, Index: b.Index}, snapshot.Info{ID: a.Name, Term: a.Term, Index: a.Index})
	})
	return nil
}

func (s *FolderSnapshot) read(dir string) ([]FolderMember, error) {
	text, err := os.ReadFile(filepath.Join(dir, "meta.json"))
	if err != nil {
		return nil, err
	}
	var meta raft.SnapshotMeta
	if err := json.Unmarshal(text, &meta); err != nil {
		return nil, err
	}
	state, err := os.Open(filepath.Join(dir, "state.bin"))
	if err != nil {
		return nil, err
	}
	defer state.Close()
	summary, err := fsm.SummarizeSnapshot(state)
	s.Bytes, s.Revision, s.ClockMs = meta.Size, summary.Revision, summary.ClockMs
	return folderMembers(meta.Configuration), err
}

func folderMembers(c raft.Configuration) []FolderMember {
	members := make([]FolderMember, 0, len(c.Servers))
	for _, s := range c.Servers {
		members = append(members, FolderMember{ID: string(s.ID), Addr: addrOf(s), Voter: s.Suffrage == raft.Voter})
	}
	return members
}

// Entries iterates over the log, starting at index from.
func (f *Folder) Entries(from uint64) iter.Seq2[FolderEntry, error] {
	return func(yield func(FolderEntry, error) bool) {
		for entry, err := range f.log(from) {
			if err != nil {
				yield(FolderEntry{}, err)
				return
			}
			if !yield(folderEntry(entry), nil) {
				return
			}
		}
	}
}

// log iterates over the raw log, starting at index from. The yielded entry is reused.
func (f *Folder) log(from uint64) iter.Seq2[*raft.Log, error] {
	return func(yield func(*raft.Log, error) bool) {
		var entry raft.Log
		for index := max(from, f.FirstLogIndex, 1); index <= f.LastLogIndex; index++ {
			if err := f.store.GetLog(index, &entry); err != nil {
				yield(nil, fmt.Errorf("read log entry %d: %w", index, err))
				return
			}
			if !yield(&entry, nil) {
				return
			}
		}
	}
}

func folderEntry(entry *raft.Log) FolderEntry {
	e := FolderEntry{Index: entry.Index, Term: entry.Term, Type: "nothing"}
	switch entry.Type {
	case raft.LogConfiguration:
		e.Type, e.Members = "configuration", folderMembers(raft.DecodeConfiguration(entry.Data))
	case raft.LogCommand:
		e.Type = "commands"
		decoded, err := fsm.DecodeEntry(entry.Data)
		if err != nil {
			e.Error = err.Error()
		}
		e.StampMs = decoded.StampMs
		for _, c := range decoded.Commands {
			e.Commands = append(e.Commands, FolderCommand{Name: reflect.TypeOf(c.Body).Elem().Name(), Body: c.Body})
		}
	}
	return e
}

// Names summarizes the entry's commands, listing each name once with its count.
func (e *FolderEntry) Names() string {
	var names []string
	counts := make(map[string]int)
	for _, c := range e.Commands {
		counts[c.Name]++
		if counts[c.Name] == 1 {
			names = append(names, c.Name)
		}
	}
	for i, name := range names {
		if n := counts[name]; n > 1 {
			names[i] = fmt.Sprintf("%s × %d", name, n)
		}
	}
	return strings.Join(names, ", ")
}
