package registrytest

import (
	"crypto/sha256"
	"fmt"

	"github.com/holdfast-registry/holdfast/registry"
)

// versionedClaim asks for this check's kind as a worker that derives keys. Version 0 declares none.
func (s *scene) versionedClaim(version uint32) registry.ClaimNextRequest {
	request := registry.ClaimNextRequest{Owner: owner("w", "1"), TTLMs: longTTL, Limit: 9, Kinds: []string{s.prefix}, Start: true, DerivesKeys: true}
	if version > 0 {
		request.HandlerVersions = []registry.HandlerVersion{{Kind: s.prefix, Version: version}}
	}
	return request
}

// claimedBy claims with a version. It wants exactly these processes, each as [versioned] names it.
func (s *scene) claimedBy(version uint32, want ...string) []registry.ClaimedProcess {
	s.Helper()
	claims := must(s.queue().ClaimNext(s.ctx, s.versionedClaim(version)))(s)
	got := mapped(claims, func(c registry.ClaimedProcess) string { return versioned(c.Record.ID, c.Record.Runs.HandlerVersion) })
	s.same("the claimed processes", got, append([]string{}, want...))
	return claims
}

// versioned names a process with its handler version.
func versioned(id string, version uint32) string { return fmt.Sprint(id, "@", version) }

// idempotencyKey follows spec 9.3.
func idempotencyKey(id string, epoch uint64, path string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s\n%d\n%s", id, epoch, path))
	sum[6], sum[8] = sum[6]&0x0f|0x80, sum[8]&0x3f|0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", sum[:4], sum[4:6], sum[6:8], sum[8:10], sum[10:16])
}

// begunBy registers a job, lets a handler of this version start it, and releases it.
func (s *scene) begunBy(name string, version uint32) string {
	s.Helper()
	id := s.work(name, registry.Rerunnable)
	s.giveBack(s.claimedBy(version, versioned(id, version))[0].Lease, registry.Retry{})
	return id
}

var handlerVersionChecks = []Check{
	{
		Name: "a job goes only to its version or a higher one, and blocks no other",
		Why:  "spec 9.13: the first claim records the version, even if it is 0",
		check: func(s *scene) {
			third, second, none := s.begunBy("a", 3), s.begunBy("b", 2), s.begunBy("c", 0)
			fresh := s.work("d", registry.Rerunnable)
			s.claimedBy(1, versioned(none, 0), versioned(fresh, 1))
			s.handedOut(9)
			s.claimedBy(9, versioned(third, 3), versioned(second, 2))
		},
	},
	{
		Name: "a job that no handler has begun takes the next claim's version",
		Why:  "spec 9.13: it was returned unstarted, or its claim did not start it",
		check: func(s *scene) {
			id := s.work("prefetched", registry.Rerunnable)
			for _, version := range []uint32{3, 0} {
				s.giveBack(s.claimedBy(version, versioned(id, version))[0].Lease, registry.Retry{Unstarted: true})
			}
			s.claimedBy(2, versioned(id, 2))

			once := s.work("once", registry.OwnerBound)
			s.release(s.claimedBy(0, versioned(once, 0))[0].Lease)
			s.claimedBy(2, versioned(once, 2))
		},
	},
	{
		Name: "a continue keeps the version, and a restart takes a new one",
		Why:  "spec 9.13: a job that never started has none to keep",
		check: func(s *scene) {
			for _, version := range []uint32{2, 0} {
				id := s.begunBy(fmt.Sprint("job-", version), version)
				s.complete(id, failed("down"))
				s.goOn(id, registry.Continuation{})
				s.giveBack(s.claimedBy(3, versioned(id, version))[0].Lease, registry.Retry{Unstarted: true})
				s.complete(id, failed("down"))
				s.goOn(id, registry.Continuation{})
				s.release(s.claimedBy(3, versioned(id, version))[0].Lease)
				s.complete(id, failed("down"))
				s.goOn(id, registry.Continuation{Restart: true})
				s.claimedBy(1, versioned(id, 1))
			}
			never := s.work("never", registry.Rerunnable)
			s.complete(never, cancelled("too early"))
			s.goOn(never, registry.Continuation{})
			s.claimedBy(3, versioned(never, 3))
		},
	},
	{
		Name: "a filter selects the jobs of a handler version",
		Why:  "spec 3.20: a job that no handler has begun does not match version 0",
		check: func(s *scene) {
			second, none := s.begunBy("a", 2), s.begunBy("b", 0)
			s.work("fresh", registry.Rerunnable)
			s.listed(registry.ProcessListFilter{HandlerVersion: new(uint32(0))}, none)
			s.listed(registry.ProcessListFilter{HandlerVersion: new(uint32(1))})
			s.complete(second, failed("down"))
			s.listed(registry.ProcessListFilter{HandlerVersion: new(uint32(2)), Status: registry.StatusFailed}, second)
		},
	},
	{
		Name: "the registry derives a child's keys from its parent's",
		Why:  "spec 9.13: no caller chooses them, only a restart changes them, and a claim must announce that it uses them",
		check: func(s *scene) {
			parent := s.get(s.begunBy("parent", 1))
			child := s.register(s.childOf(parent.ID, "child", &registry.ParentLink{KeyID: "pay", KeyEpoch: 7}))
			key := idempotencyKey(parent.ID, parent.Life, "pay")
			s.same("the link", child.Parent, registry.ParentLink{Life: parent.Life, Depth: 1, KeyID: key})

			s.complete(child.ID, failed("down"))
			s.same("the link after a continue", s.goOn(child.ID, registry.Continuation{}).Parent, child.Parent)
			s.complete(child.ID, failed("down"))
			restarted := s.goOn(child.ID, registry.Continuation{Restart: true})
			s.same("the link after a restart", restarted.Parent, registry.ParentLink{Life: parent.Life, Depth: 1, KeyID: key, KeyEpoch: restarted.Life})

			grandchild := s.register(s.childOf(child.ID, "grandchild", &registry.ParentLink{KeyID: "tip"}))
			equal(s, "the grandchild's key ID", grandchild.Parent.KeyID, idempotencyKey(key, restarted.Life, "tip"))
			s.handedOut(9, s.spawn(parent.ID, "plain"))
			s.claimedBy(0, versioned(child.ID, 0), versioned(grandchild.ID, 0))
		},
	},
	{
		Name: "a claim has at most one version for each of its kinds",
		Why:  "spec 5.33: from 1 to 1,000",
		check: func(s *scene) {
			for _, versions := range [][]registry.HandlerVersion{
				{{Kind: s.prefix}},
				{{Kind: s.prefix, Version: 1001}},
				{{Kind: "other", Version: 1}},
				{{Kind: s.prefix, Version: 1}, {Kind: s.prefix, Version: 1}},
			} {
				request := s.versionedClaim(0)
				request.HandlerVersions = versions
				s.refused(registry.CodeInvalidArgument, failure(s.queue().ClaimNext(s.ctx, request)))
			}
		},
	},
}
