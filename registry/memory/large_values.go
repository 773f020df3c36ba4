package memory

import (
	"cmp"
	"context"
	"slices"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// StoreValue implements [registry.Values]. The value stays in memory for as long as the registry does.
func (r *Registry) StoreValue(ctx context.Context, value registry.JSON) (registry.LargeValue, error) {
	id, err := r.BeginUpload(ctx, rules.DescribeValue(value))
	if err != nil {
		return registry.LargeValue{}, err
	}
	r.log.values.Store(id, slices.Clone(value))
	var row fsm.Value
	r.log.machine.Read(func(v fsm.View) { row, _ = v.Value(id) })
	return row.Reference(), nil
}

// ReadValue implements [registry.Values].
func (r *Registry) ReadValue(ctx context.Context, at registry.ValueLocation) (value registry.JSON, err error) {
	if err := cmp.Or(rules.ValidateContext(ctx), rules.ValidateValueLocation(at)); err != nil {
		return nil, err
	}
	var row fsm.Value
	r.log.machine.Read(func(v fsm.View) { row, err = v.ValueAt(nil, at) })
	if err != nil {
		return nil, err
	}
	stored, _ := r.log.values.Load(row.ID)
	return slices.Clone(stored.(registry.JSON)), nil
}
