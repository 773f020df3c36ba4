package cluster

import (
	"sync/atomic"

	"github.com/holdfast-registry/holdfast/registry"
)

// valueStoreHealth is what a node knows about its access to the value store.
type valueStoreHealth struct {
	own atomic.Pointer[registry.ValueStoreStatus]
}

func (h *valueStoreHealth) status() *registry.ValueStoreStatus { return h.own.Load() }

// unreadable reports whether a download would fail.
func (h *valueStoreHealth) unreadable() bool {
	own := h.status()
	return own != nil && own.ReadError != ""
}
