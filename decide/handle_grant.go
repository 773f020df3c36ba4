package decide

import (
	"cmp"
	"context"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// GrantHandle implements registry.Handles.
func (r *Registry) GrantHandle(ctx context.Context, scope registry.SessionScope, processID string, descriptor registry.ProcessHandleDescriptor) (registry.ProcessHandleGrant, error) {
	err := cmp.Or(rules.ValidateScope("scope", scope), rules.ValidateID("process_id", processID), rules.ValidateDescriptor(descriptor))
	if err != nil {
		return registry.ProcessHandleGrant{}, err
	}
	if _, err := r.propose(ctx, command(fsm.NewGrantHandle(scope, processID, descriptor), nil)); err != nil {
		return registry.ProcessHandleGrant{}, err
	}
	return registry.ProcessHandleGrant{SessionID: scope.SessionID, ProcessID: processID, Descriptor: descriptor}, nil
}

// RevokeHandle implements registry.Handles.
func (r *Registry) RevokeHandle(ctx context.Context, scope registry.SessionScope, processID string) error {
	invalid := cmp.Or(rules.ValidateScope("scope", scope), rules.ValidateID("process_id", processID))
	return r.write(ctx, invalid, &fsm.RevokeHandle{Scope: scope, ProcessID: processID})
}

// TransferHandleGrants implements registry.Handles.
func (r *Registry) TransferHandleGrants(ctx context.Context, from, to registry.SessionScope, processIDs []string) error {
	invalid := cmp.Or(rules.ValidateScope("from", from), rules.ValidateScope("to", to), rules.ValidateTransferIDs(processIDs))
	return r.write(ctx, invalid, &fsm.TransferHandleGrants{From: from, To: to, ProcessIDs: processIDs})
}

// ListHandleGrants implements registry.Handles.
func (r *Registry) ListHandleGrants(ctx context.Context, scope registry.SessionScope, page registry.PageRequest) (registry.Page[registry.ProcessHandleGrantEntry], error) {
	return r.listGrants(ctx, scope, page, fsm.View.ListHandleGrants)
}

// ListLiveHandleGrants implements registry.Handles.
func (r *Registry) ListLiveHandleGrants(ctx context.Context, scope registry.SessionScope, page registry.PageRequest) (registry.Page[registry.ProcessHandleGrantEntry], error) {
	return r.listGrants(ctx, scope, page, fsm.View.ListLiveHandleGrants)
}

func (r *Registry) listGrants(ctx context.Context, scope registry.SessionScope, page registry.PageRequest,
	query func(fsm.View, registry.SessionScope, registry.PageRequest) (registry.Page[registry.ProcessHandleGrantEntry], error),
) (registry.Page[registry.ProcessHandleGrantEntry], error) {
	if err := cmp.Or(rules.ValidateScope("scope", scope), checkScope(ctx, scope)); err != nil {
		return registry.Page[registry.ProcessHandleGrantEntry]{}, err
	}
	list, err := readPage(ctx, r, "", page, func(v fsm.View) (registry.Page[registry.ProcessHandleGrantEntry], error) {
		return query(v, scope, page)
	})
	return visible(ctx, list, kindOfEntry), err
}

// HasHandleGrant implements registry.Handles.
func (r *Registry) HasHandleGrant(ctx context.Context, scope registry.SessionScope, processID string) (bool, error) {
	if err := cmp.Or(rules.ValidateScope("scope", scope), rules.ValidateID("process_id", processID), checkScope(ctx, scope)); err != nil {
		return false, err
	}
	var granted bool
	err := r.log.Read(ctx, func(v fsm.View) {
		granted = v.HasHandleGrant(scope, processID) && v.MayUse(registry.OptionsFrom(ctx).Caller, processID)
	})
	return granted, err
}

func kindOfEntry(entry *registry.ProcessHandleGrantEntry) string { return entry.Record.Identity.Kind }

// HandleGrantsForProcess implements registry.Handles.
func (r *Registry) HandleGrantsForProcess(ctx context.Context, processID string, page registry.PageRequest) (registry.Page[registry.ProcessHandleGrant], error) {
	if err := rules.ValidateID("process_id", processID); err != nil {
		return registry.Page[registry.ProcessHandleGrant]{}, err
	}
	return readPage(ctx, r, processID, page, func(v fsm.View) (registry.Page[registry.ProcessHandleGrant], error) {
		return v.HandleGrantsForProcess(processID, page)
	})
}

// DeleteSessionProcessState implements registry.Handles.
func (r *Registry) DeleteSessionProcessState(ctx context.Context, sessionID string) (registry.ProcessSessionDeleteReport, error) {
	if err := rules.ValidateID("session_id", sessionID); err != nil {
		return registry.ProcessSessionDeleteReport{}, err
	}
	result, err := r.propose(ctx, command(&fsm.DeleteSessionProcessState{SessionID: sessionID}, nil))
	if err != nil {
		return registry.ProcessSessionDeleteReport{}, err
	}
	return *result.DeletedSession, nil
}
