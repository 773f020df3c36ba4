package decide

import (
	"cmp"
	"context"
	"crypto/sha256"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

var _ registry.Streams = (*Registry)(nil)

// WriteStreams implements registry.Streams.
func (r *Registry) WriteStreams(ctx context.Context, writes []registry.StreamWrite) ([]error, error) {
	if err := rules.ValidateStreamWrites(writes); err != nil {
		return nil, err
	}
	result, err := r.propose(unstamped(ctx), command(&fsm.WriteStreams{Writes: writes}, nil))
	if err != nil {
		return nil, err
	}
	errs := make([]error, len(writes))
	for _, rejected := range result.RefusedEnds {
		errs[rejected.Index] = rejected.Refusal
	}
	return errs, nil
}

// ReadStream implements registry.Streams. It does not wait.
func (r *Registry) ReadStream(ctx context.Context, query registry.StreamQuery) (page registry.StreamPage, err error) {
	if err := rules.ValidateStreamQuery(query); err != nil {
		return page, err
	}
	nowMs := r.nowOrZero()
	var refusal error
	err = r.log.Read(ctx, func(v fsm.View) { page, refusal = v.ReadStream(registry.OptionsFrom(ctx).Caller, query, nowMs) })
	return page, cmp.Or(err, refusal)
}

// streamTokenPrefix makes a leaked token recognizable.
const streamTokenPrefix = "hfs_"

// CreateStreamToken implements registry.Streams.
func (r *Registry) CreateStreamToken(ctx context.Context, processID, stream string, ttlMs uint64) (registry.StreamToken, error) {
	if err := rejectPerson(ctx, "create a stream token", "read the stream directly, or let your server create the token"); err != nil {
		return registry.StreamToken{}, err
	}
	if ttlMs = cmp.Or(ttlMs, registry.DefaultStreamTokenTTLMs); ttlMs > registry.MaxStreamTokenTTLMs {
		return registry.StreamToken{}, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "ttl_ms"},
			"ttl_ms is %d, and the limit is %d: let the page renew its token", ttlMs, registry.MaxStreamTokenTTLMs)
	}
	random, err := r.newToken()
	if err = cmp.Or(rules.ValidateID("process_id", processID), rules.ValidateStreamName(stream), err); err != nil {
		return registry.StreamToken{}, err
	}
	secret := streamTokenPrefix + random
	result, err := r.propose(unstamped(ctx), command(&fsm.CreateStreamToken{ProcessID: processID, Stream: stream, Hash: sha256.Sum256([]byte(secret)), TTLMs: ttlMs}, nil))
	if err != nil {
		return registry.StreamToken{}, err
	}
	return registry.StreamToken{Token: secret, ExpiresAtMs: result.ClockMs + ttlMs}, nil
}

// obsoleteText returns the step whose text an append may make obsolete, or nil. A worker has stored
// its text before it appends, so the job's streams exist by now.
func obsoleteText(records Records, body *fsm.AppendEvent) *fsm.ObsoleteText {
	if batch, ok := records.(*batchRecords); ok {
		records = batch.Records
	}
	machine, ok := records.(*fsm.Machine)
	if !ok || body.EventType != rules.EventStep || body.Replay == nil || !machine.HasStreams(body.ProcessID) {
		return nil
	}
	switch entry := journal.Parse(&registry.ProcessEvent{EventType: body.EventType, ReplayKey: body.Replay.Key, Payload: body.Payload}); {
	case entry == nil:
	case entry.Kind == journal.KindCounted:
		return &fsm.ObsoleteText{Source: journal.CountedSource(entry.Name, entry.N)}
	case entry.Kind == journal.KindRetry, entry.Kind == journal.KindResult, entry.Failure():
		return &fsm.ObsoleteText{Source: string(entry.Path), Retried: entry.Kind == journal.KindRetry}
	}
	return nil
}
