// Package values connects a node to its value store. It moves the bytes of large values, verifies them,
// reports the store's health, and deletes the objects that no job needs any more. See spec 11 and ADR 0040.
package values

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/valuestore"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// DefaultGrace is how long an object outlives its job, so that a recent backup still has its values. The
// shipped schedules keep 48 hours of backups.
const DefaultGrace = 72 * time.Hour

// DefaultLocation returns the store of a node that has none configured. It accepts values only while
// that node is the cluster's only member.
func DefaultLocation(dataDir string) string { return filepath.Join(dataDir, "values") }

// Config configures a [Service].
type Config struct {
	// Location is as for [valuestore.Open]. If it is empty, the store is in DataDir.
	Location, DataDir string
	Grace             time.Duration
	// UploadQuota is how many bytes of unused uploads one caller may have.
	UploadQuota uint64
	// StepThreshold is the size in bytes above which a leader moves step results to the store, or 0.
	StepThreshold int
	Logger        *slog.Logger
}

// Service serves the large values of one node. It is safe for concurrent use.
type Service struct {
	node  *cluster.Node
	store valuestore.Store
	// private means that other nodes cannot reach the store.
	private bool
	grace   time.Duration
	logger  *slog.Logger
	quota   uploadQuota
	health  health
	// probing is set while a probe waits for the store.
	probing atomic.Bool

	stepThreshold int
	patience      time.Duration
	// moving and restoring hold a token for each transfer of a moved result.
	moving, restoring chan struct{}
	// overdue counts the uploads of results that their writes have stopped waiting for.
	overdue atomic.Int64
}

// New returns the service of a node.
func New(node *cluster.Node, config Config) (*Service, error) {
	store, err := valuestore.Open(cmp.Or(config.Location, DefaultLocation(config.DataDir)))
	return &Service{
		node: node, store: store, private: config.Location == "", grace: cmp.Or(config.Grace, DefaultGrace), logger: config.Logger,
		quota:  uploadQuota{limit: cmp.Or(config.UploadQuota, DefaultUploadQuota), pending: make(map[string]uint64), rejected: make(map[string]bool)},
		health: health{node: node, logger: config.Logger, current: condition{workingSince: time.Now()}},

		stepThreshold: config.StepThreshold, patience: defaultPatience,
		moving: make(chan struct{}, maxMoves), restoring: make(chan struct{}, maxRestores),
	}, err
}

const setStore = "start all nodes with the same --value-store, such as s3://bucket/prefix"

var errNoStore = errors.New("this node has none: " + setStore)

// errStandby keeps an upload out of a copy of the store, and a lagging copy from reporting a value as lost.
var errStandby = errors.New("this node is a standby: call a voter")

// unshared reports whether other nodes exist, and could not read what this one stores.
func (s *Service) unshared() bool { return s.private && s.node.HasPeers() }

func (s *Service) read(ctx context.Context, read func(fsm.View)) error {
	return s.node.Read(registry.WithOptions(ctx, registry.CallOptions{ReadLevel: registry.Stale}), read)
}

func (s *Service) clusterID(ctx context.Context) (id string, err error) {
	err = s.read(ctx, func(v fsm.View) { id = v.Position().ClusterID })
	return id, err
}

// lookUp finds a row in the local state, after catching up with the leader. A lagging node could miss
// it, or find the value of an earlier job with the same ID.
func (s *Service) lookUp(ctx context.Context, find func(fsm.View) (fsm.Value, error)) (row fsm.Value, err error) {
	if err := s.node.CatchUp(ctx); err != nil {
		return row, err
	}
	var refusal error
	err = s.read(ctx, func(v fsm.View) { row, refusal = find(v) })
	return row, cmp.Or(err, refusal)
}

// anyStored returns a value that belongs to a job, or that the archive may still read.
func (s *Service) anyStored(ctx context.Context) (row fsm.Value, ok bool) {
	_ = s.read(ctx, func(v fsm.View) { // on a broken node, the call fails anyway
		for row = range v.Values() {
			ok = true
			return
		}
		if archive := v.Archive(0); archive.Cursor.Position < archive.Last {
			row, ok = v.AnyReleasedResult()
		}
	})
	return row, ok
}

// checkMounted must precede every write. One to an empty mount point would be hidden later, and make the
// other values look lost.
func (s *Service) checkMounted(ctx context.Context) error {
	if stored, ok := s.anyStored(ctx); ok {
		return valuestore.CheckMounted(s.store, stored.ClusterID)
	}
	return nil
}

// CheckGrowth rejects a second node while jobs have values that only this one can read.
func (s *Service) CheckGrowth(ctx context.Context) error {
	if row, ok := s.anyStored(ctx); ok && s.private && !s.node.HasPeers() {
		return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: rules.FieldValueStore, ProcessID: row.ProcessID},
			"job `%s` has a large value in %s, which other nodes cannot read: move the values with `holdfast value-store copy`, and %s: nothing was changed", row.ProcessID, s.store, setStore)
	}
	return nil
}

// BeginUpload announces a value. It must be called on the leader.
func (s *Service) BeginUpload(ctx context.Context, value registry.LargeValue) (uploadID string, err error) {
	if err := rules.ValidateUpload(value); err != nil {
		return "", err
	}
	if s.unshared() {
		return "", registry.Errorf(registry.CodeTooLarge, registry.Fields{Field: rules.FieldValueStore, Limit: new(uint64(registry.MaxJSONBytes)), Value: &value.Size},
			"a value of %d bytes needs a value store, and this cluster has none: %s", value.Size, setStore)
	}
	release, err := s.admit(ctx, value.Size)
	if err != nil {
		return "", err
	}
	defer release()
	return s.node.BeginUpload(ctx, value)
}

// PutValue stores the bytes of an upload, and returns its receipt once they are durable.
func (s *Service) PutValue(ctx context.Context, uploadID string, data io.Reader) (registry.LargeValue, error) {
	if err := rules.ValidateID("upload_id", uploadID); err != nil {
		return registry.LargeValue{}, err
	}
	row, err := s.lookUp(ctx, func(v fsm.View) (fsm.Value, error) {
		if row, _ := v.Value(uploadID); row.Secret != "" {
			return row, nil
		}
		return fsm.Value{}, registry.Errorf(registry.CodeNotFound, registry.Fields{Field: registry.FieldReceipt}, "the upload is unknown, has expired or was used: begin another")
	})
	if err != nil {
		return registry.LargeValue{}, err
	}
	if s.node.IsStandby() {
		return registry.LargeValue{}, s.unavailable(errStandby)
	}
	if s.unshared() { // the leader has a store, so this node has yet to be restarted with it
		return registry.LargeValue{}, s.unavailable(errNoStore)
	}
	if err := s.checkMounted(ctx); err != nil {
		return registry.LargeValue{}, s.writeFailed(ctx, err)
	}
	source := newVerifier(data, row, func(why string) error {
		return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "data"}, "the data is not what BeginUpload announced: %s", why)
	})
	if err := s.store.Put(ctx, row.Key(), int64(row.Size), row.SHA256, source); err != nil {
		if failed := source.failure(); failed != nil {
			return registry.LargeValue{}, failed
		}
		return registry.LargeValue{}, s.writeFailed(ctx, err)
	}
	s.health.recordWrite(nil)
	return row.Reference(), nil
}

// OpenValue returns a large value. The reader fails with Corrupt instead of returning the last bytes of
// a value that has changed.
func (s *Service) OpenValue(ctx context.Context, caller *registry.Caller, at registry.ValueLocation) (registry.LargeValue, io.ReadCloser, error) {
	if err := rules.ValidateValueLocation(at); err != nil {
		return registry.LargeValue{}, nil, err
	}
	row, err := s.lookUp(ctx, func(v fsm.View) (fsm.Value, error) { return v.ValueAt(caller, at) })
	if err != nil {
		return registry.LargeValue{}, nil, err
	}
	object, err := s.open(ctx, row, at)
	if err != nil {
		return registry.LargeValue{}, nil, err
	}
	return registry.LargeValue{Size: row.Size, SHA256: row.SHA256}, object, nil
}

// ForBackup returns the source of the values that a backup includes. It is nil unless the store is in the
// data directory, and so is lost together with the state.
func (s *Service) ForBackup(ctx context.Context) fsm.ValueOpener {
	if !s.private || s.node.HasPeers() {
		return nil
	}
	return func(row fsm.Value) (io.ReadCloser, error) {
		return s.open(ctx, row, registry.ValueLocation{ProcessID: row.ProcessID})
	}
}

// open returns the verified object of a row. at is for messages.
func (s *Service) open(ctx context.Context, row fsm.Value, at registry.ValueLocation) (io.ReadCloser, error) {
	if s.node.IsStandby() {
		return nil, s.unavailable(errStandby)
	}
	lost := func(why string) error {
		s.logger.Error("large value is missing or corrupt", "job", at.ProcessID, "entry", at.Entry, "store", s.store.String(), "key", row.Key(), "reason", why)
		return registry.Errorf(registry.CodeCorrupt, registry.Fields{ProcessID: at.ProcessID, Field: rules.FieldValueStore},
			"the value store has lost or changed entry %q of job `%s`: %s; restore the object %s from a copy of the store", at.Entry, at.ProcessID, why, row.Key())
	}
	object, err := s.store.Get(ctx, row.Key())
	if err != nil {
		err = cmp.Or(valuestore.CheckMounted(s.store, row.ClusterID), err)
	}
	switch {
	case err != nil && s.unshared():
		err = s.unavailable(errNoStore)
	case errors.Is(err, fs.ErrNotExist):
		err = lost("it is missing")
	case err != nil:
		err = s.readFailed(ctx, row, err)
	}
	if err != nil {
		return nil, err
	}
	return struct {
		io.Reader
		io.Closer
	}{newVerifier(storeReader{ctx, s, row, object}, row, lost), object}, nil
}

// storeReader reports a broken download as an unavailable store.
type storeReader struct {
	ctx     context.Context
	service *Service
	row     fsm.Value
	object  io.Reader
}

func (r storeReader) Read(p []byte) (int, error) {
	n, err := r.object.Read(p)
	if err != nil && err != io.EOF {
		err = r.service.readFailed(r.ctx, r.row, err)
	}
	return n, err
}

// readFailed is [Service.unavailable] for a download. A caller that gives up is no fault of the store.
func (s *Service) readFailed(ctx context.Context, row fsm.Value, cause error) error {
	if ctx.Err() == nil {
		s.health.recordRead(row, cause)
	}
	return s.unavailable(cause)
}

// writeFailed is [Service.readFailed] for an upload.
func (s *Service) writeFailed(ctx context.Context, cause error) error {
	if ctx.Err() == nil {
		s.health.recordWrite(cause)
	}
	return s.unavailable(cause)
}

// unavailable returns a transient error, so that a job waits for the store instead of failing.
func (s *Service) unavailable(cause error) error {
	if !errors.Is(cause, context.Canceled) {
		s.logger.Warn("value store is unavailable", "store", s.store.String(), "error", cause)
	}
	return registry.Errorf(registry.CodeOverloaded, registry.Fields{Field: rules.FieldValueStore, RetryAfterMs: new(uint64(500))}, "the value store is unavailable: %v", cause)
}

// Store uploads a value that the leader holds in memory.
func (s *Service) Store(ctx context.Context, value registry.JSON) (registry.LargeValue, error) {
	return s.upload(ctx, rules.DescribeValue(value), bytes.NewReader(value))
}

// Copy uploads a value again, so that another job can own it.
func (s *Service) Copy(ctx context.Context, from registry.ValueLocation) (registry.LargeValue, error) {
	value, data, err := s.OpenValue(ctx, registry.OptionsFrom(ctx).Caller, from)
	if err != nil {
		return value, err
	}
	defer data.Close()
	return s.upload(ctx, value, data)
}

func (s *Service) upload(ctx context.Context, value registry.LargeValue, data io.Reader) (registry.LargeValue, error) {
	id, err := s.BeginUpload(ctx, value)
	if err != nil {
		return registry.LargeValue{}, err
	}
	return s.PutValue(ctx, id, data)
}
