package fsm

import (
	"cmp"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// versionCount is an entry of the index of handler versions. See spec 5.51.
type versionCount struct {
	kind, workflow           string
	version                  uint32
	unfinished, unsuccessful int
}

func newVersionCounts() tree[versionCount] {
	return newTree(func(a, b versionCount) bool {
		return cmp.Or(strings.Compare(a.kind, b.kind), strings.Compare(a.workflow, b.workflow), cmp.Compare(a.version, b.version)) < 0
	})
}

// hasVersion distinguishes a job of version 0 from one that will take the version of its first claim.
// A job that has continued as new has the previous version until then, because it needs at least that.
func (p *process) hasVersion() bool { return p.handlerVersion() > 0 || !p.takesVersion() }

// versionCount returns what a process adds to the index. An unsuccessful one counts, because a
// continue would replay it with its version.
func (p *process) versionCount() versionCount {
	if p == nil || p.ended() && p.succeeded() || !p.hasVersion() {
		return versionCount{}
	}
	return versionCount{
		kind: p.common.Identity.Kind, workflow: p.versionedWorkflow(), version: p.handlerVersion(),
		unfinished: one(!p.ended()), unsuccessful: one(p.ended()),
	}
}

func (c versionCount) empty() bool { return c.unfinished == 0 && c.unsuccessful == 0 }

func (q *queue) moveVersion(old, p *process) {
	if before, after := old.versionCount(), p.versionCount(); before != after {
		q.addVersion(after, 1)
		q.addVersion(before, -1)
	}
}

func (q *queue) addVersion(c versionCount, sign int) {
	if c.empty() {
		return
	}
	sum, _ := q.versions.Get(c)
	c.unfinished = sum.unfinished + sign*c.unfinished
	c.unsuccessful = sum.unsuccessful + sign*c.unsuccessful
	if c.empty() {
		q.versions.Delete(c)
	} else {
		q.versions.Set(c)
	}
}

// HandlerVersionCounts counts the jobs of the wanted kinds, in the order of kind, workflow and version. It sets
// no field about workers.
func (v View) HandlerVersionCounts(wanted func(kind string) bool) (counts []registry.HandlerVersionCount) {
	v.state.queue.versions.Scan(func(c versionCount) bool {
		if wanted(c.kind) {
			counts = append(counts, registry.HandlerVersionCount{
				Kind: c.kind, Workflow: c.workflow, Version: c.version, Unfinished: uint64(c.unfinished), Unsuccessful: uint64(c.unsuccessful),
			})
		}
		return true
	})
	return counts
}
