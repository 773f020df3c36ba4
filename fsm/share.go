package fsm

import (
	"cmp"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file enforces shares: caps on the unfinished processes of a limit key. See spec A31.

// The fields of the errors. Clients take "state" for the memory quota, and wait for room.
const (
	fieldUnfinished = "unfinished"
	fieldBytes      = "bytes"
)

// What a process and an event count against a share, beside their texts. Unlike the memory estimates,
// these decide what apply does, so they change only with a format.
const (
	processShareBytes = 512
	eventShareBytes   = 128
)

// withCapsOf fills in the caps that a limit lacks from another, which may be nil. It changes neither.
func withCapsOf(limit, other *registry.Limit) *registry.Limit {
	if other == nil || !hasCaps(other) {
		return limit
	}
	merged := *limit
	merged.Unfinished = cmp.Or(limit.Unfinished, other.Unfinished)
	merged.Bytes = cmp.Or(limit.Bytes, other.Bytes)
	merged.UnitRates = cmp.Or(limit.UnitRates, other.UnitRates)
	merged.PausableBy = cmp.Or(limit.PausableBy, other.PausableBy)
	return &merged
}

// hasCaps reports whether a limit has any of the parts that are kept if they are absent.
func hasCaps(limit *registry.Limit) bool {
	return limit.Unfinished != nil || limit.Bytes != nil || limit.UnitRates != nil || limit.PausableBy != nil
}

// limitsDispatch is false for a mere share or unit rate, which must not cost its jobs the prefetching. An empty
// limit counts, because its only purpose is round-robin.
func (r *limitRow) limitsDispatch() bool {
	return r.Limit != nil && (r.Limit.Running != nil || r.Limit.PerMs > 0 || !hasCaps(r.Limit))
}

// checkShares rejects a new process that does not fit into the share of one of its keys.
func (s *state) checkShares(r *registry.ProcessRegistration, command Command) *registry.Error {
	if s.lines.limits.Len() == 0 {
		return nil
	}
	if cause := s.runningCause(r, command); cause != nil && (cause.wasLeased() || cause.firstStarted != nil) {
		return nil // started work must be able to finish
	}
	size := processShareBytes + len(r.ID)
	for _, text := range textsOf(&r.Input) {
		size += len(*text)
	}
	for _, name := range keysOf(r.Identity.Kind, r.LimitKeys) {
		row, _ := s.lines.inForce(name)
		if row.Limit == nil {
			continue
		}
		count, bytes := 1, size
		if key, ok := s.lines.keys.Get(name); ok {
			count += key.processes
			bytes += key.bytes
		}
		check := func(field string, most *uint64, value int) *registry.Error {
			if most == nil || *most == 0 || uint64(value) <= *most {
				return nil
			}
			return overLimit(registry.CodeQuotaExceeded, *most, uint64(value), registry.Fields{ProcessID: r.ID, Field: field, Detail: name})
		}
		if refusal := cmp.Or(check(fieldUnfinished, row.Limit.Unfinished, count), check(fieldBytes, row.Limit.Bytes, bytes)); refusal != nil {
			return refusal
		}
	}
	return nil
}

// shareBytes returns what a process, which may be nil, counts against the shares of its keys.
func (p *process) shareBytes() int {
	if p == nil || p.ended() {
		return 0
	}
	size := processShareBytes + len(p.id) + p.logShareBytes()
	for _, text := range p.texts {
		size += len(text)
	}
	return size
}

func (p *process) logShareBytes() int {
	if len(p.events) == 0 {
		return 0
	}
	return p.events[len(p.events)-1].logShareBytes
}

// moveShares replaces the old version of a process with the new one. Either may be nil. It must follow
// [lines.move], which creates and deletes the keys.
func (l *lines) moveShares(old, p *process) {
	if old != nil && p != nil && slices.Equal(old.limitKeys(), p.limitKeys()) {
		l.addBytes(p, p.shareBytes()-old.shareBytes())
		return
	}
	l.addBytes(old, -old.shareBytes())
	l.addBytes(p, p.shareBytes())
}

func (l *lines) addBytes(p *process, bytes int) {
	if bytes == 0 {
		return
	}
	add := func(name string) {
		if key, ok := l.keys.Get(name); ok {
			key.bytes += bytes
		}
	}
	add(registry.KindKeyPrefix + p.common.Identity.Kind)
	for _, name := range p.limitKeys() {
		add(name)
	}
}
