package decide

import (
	"context"
	"encoding/hex"
	"io"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// sessionHeader validates a request ID and returns it in its log form.
func sessionHeader(stamp registry.SessionStamp) (*fsm.SessionHeader, error) {
	id, err := sessionID(stamp.ID)
	if err != nil {
		return nil, err
	}
	if stamp.Sequence == 0 {
		return nil, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "session.sequence"},
			"session.sequence is 0: the writes of a session are numbered from 1")
	}
	floor := max(stamp.Floor, 1)
	if floor > stamp.Sequence {
		return nil, registry.Errorf(registry.CodeInvalidArgument,
			registry.Fields{Field: "session.floor", Limit: &stamp.Sequence, Value: &floor},
			"session.floor is %d, above the sequence %d of the write itself, whose response is still needed", floor, stamp.Sequence)
	}
	return &fsm.SessionHeader{ID: id, Sequence: stamp.Sequence, Floor: floor}, nil
}

// reusedRequestID is the error for a call whose cached response belongs to another call. The state
// machine detects that itself, unless the response was cached before format 3.
func reusedRequestID(ctx context.Context) error {
	sequence := registry.OptionsFrom(ctx).Session.Sequence
	return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "session.sequence", Value: &sequence},
		"sequence %d of the client session was used for a different write: use a new sequence number for every write", sequence)
}

// sessionID decodes an id from OpenSession: 128 bits in hex.
func sessionID(text string) (id fsm.SessionID, err error) {
	if n, err := hex.Decode(id[:], []byte(text[:min(len(text), 2*len(id))])); err != nil || n < len(id) || len(text) > 2*len(id) {
		return id, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "session.id"},
			"session.id is invalid: expected the 32 hexadecimal digits returned by OpenSession")
	}
	return id, nil
}

// inSession adds the session to the command.
func (d Decision) inSession(header *fsm.SessionHeader) Decision {
	return func(records Records) (fsm.Command, error) {
		c, err := d(records)
		c.Session = header
		return c, err
	}
}

// OpenSession implements registry.Sessions.
func (r *Registry) OpenSession(ctx context.Context) (string, error) {
	var id fsm.SessionID
	if _, err := io.ReadFull(r.entropy, id[:]); err != nil {
		return "", registry.Errorf(registry.CodeInternal, registry.Fields{}, "generate a session id: %v", err)
	}
	_, err := r.propose(unstamped(ctx), command(&fsm.OpenSession{ID: id}, nil))
	if err != nil {
		return "", err
	}
	return hex.EncodeToString(id[:]), nil
}

// CloseSession implements registry.Sessions.
func (r *Registry) CloseSession(ctx context.Context, id string) error {
	binary, err := sessionID(id)
	return r.write(unstamped(ctx), err, &fsm.CloseSession{ID: binary})
}

// SettleWrite implements registry.Sessions.
func (r *Registry) SettleWrite(ctx context.Context, stamp registry.SessionStamp) (registry.WriteOutcome, error) {
	result, err := r.propose(registry.WithSession(ctx, stamp), command(&fsm.SettleWrite{}, nil))
	switch {
	case result.Settled:
		return registry.WriteOutcome{}, nil
	case !result.Again:
		return registry.WriteOutcome{}, err
	}
	outcome := registry.WriteOutcome{Done: true, Revision: result.Revision}
	// An indefinite error here only means that the process was pruned after the write.
	if refusal := result.Refusal; refusal != nil && refusal.Definite() {
		outcome.Refusal = refusal
	}
	return outcome, nil
}

// unstamped removes the session's request ID from a context.
func unstamped(ctx context.Context) context.Context {
	options := registry.OptionsFrom(ctx)
	options.Session = nil
	return registry.WithOptions(ctx, options)
}
