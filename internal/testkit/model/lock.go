package model

import (
	"github.com/holdfast-registry/holdfast/registry"
)

// isLock reports whether a process is shown as a lock: AcquireLock has marked it, or it is registered
// exactly as every release registers a lock. See spec 20.
func (p *Process) isLock() bool {
	r := p.Registration
	if r.Disposition != registry.ExternallyOwned {
		return false
	}
	if mark := string(r.Identity.Definition); mark == `"holdfast/lock"` || mark == `"holdfast/slot"` {
		return true
	}
	plain, _ := completed(registry.ProcessRegistration{
		ID: r.ID, Input: registry.ProcessInput{Kind: registry.InputExternal}, Identity: registry.ProcessIdentity{Kind: "external"},
		Disposition: registry.ExternallyOwned,
	})
	return jsonText(r) == jsonText(plain)
}
