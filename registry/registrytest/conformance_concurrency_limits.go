package registrytest

import (
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

func (s *scene) limits() registry.Limits { return s.Registry.(registry.Limits) }

// limit sets the limit of a key of this check, or of each key if the name ends with a slash.
func (s *scene) limit(name string, limit registry.Limit) registry.LimitTarget {
	s.Helper()
	target := registry.LimitTarget{Key: s.id(name), Each: strings.HasSuffix(name, "/")}
	s.done(s.limits().SetLimit(s.ctx, target, limit))
	return target
}

func slots(count uint64) registry.Limit { return registry.Limit{Running: &count} }

// workUnder registers a job with a key of this check.
func (s *scene) workUnder(name, key string) string {
	s.Helper()
	job := s.job(name, registry.Rerunnable)
	job.LimitKeys = []string{s.id(key)}
	return s.register(job).ID
}

// handedOutSoon waits for work, and wants this process alone.
func (s *scene) handedOutSoon(id string) {
	s.Helper()
	s.eventually("room for "+id, func() bool {
		s.pass(5)
		claimed := must(s.next("1", 9, longTTL, 0))(s)
		s.holds(len(claimed) == 0 || len(claimed) == 1 && claimed[0].Record.ID == id, "handed out %s", s.form(claimed))
		return len(claimed) > 0
	})
}

var limitKeyChecks = []Check{
	{
		Name: "a slot is a live lease",
		Why:  "spec A31: also one that was claimed by id, which is never refused, or whose process has ended",
		check: func(s *scene) {
			api := s.limit("api", slots(1))
			a, b, c, free := s.workUnder("a", "api"), s.workUnder("b", "api"), s.workUnder("c", "api"), s.work("free", registry.Rerunnable)
			first := s.handedOut(9, a, free)[0].Lease
			byID := s.claim(b, owner("w", "2"), longTTL)
			s.complete(a, success(`1`))
			s.complete(b, success(`1`))
			s.release(first)
			s.handedOut(9)
			s.same("the keys that hold it back", s.get(c).HeldBackBy, []string{api.Key})
			s.renew(byID, 50) // and its holder dies
			s.handedOutSoon(c)
		},
	},
	{
		Name: "keys are no part of the policy or of the hash",
		Why:  "spec A31: a program that knows no keys neither deletes them nor gets AlreadyExists; a lease keeps its keys",
		check: func(s *scene) {
			api := s.limit("api", slots(1))
			a, b := s.workUnder("a", "api"), s.workUnder("b", "api")
			s.work("a", registry.Rerunnable)
			s.same("the keys", s.update(a, registry.ProcessUpdate{Policy: &registry.ProcessPolicy{}}).LimitKeys, []string{api.Key})
			s.handedOut(9, a)
			equal(s, "keys after an update", len(s.update(a, registry.ProcessUpdate{LimitKeys: &registry.LimitKeys{}}).LimitKeys), 0)
			s.handedOut(9)
			s.done(s.limits().RemoveLimit(s.ctx, api))
			s.handedOut(9, b)
		},
	},
	{
		Name: "the keys of a prefix take turns, each under its own limit",
		Why:  "spec A31: an exact key wins, and else the longest prefix",
		check: func(s *scene) {
			s.limit("c/", slots(2))
			s.limit("c/small/", slots(1))
			s.limit("c/small/vip", slots(3))
			for _, key := range []string{"c/a", "c/small/b", "c/small/vip"} {
				for _, number := range "1234" {
					s.workUnder(key+string(number), key)
				}
			}
			s.handedOut(99, s.id("c/a1"), s.id("c/small/b1"), s.id("c/small/vip1"), s.id("c/a2"), s.id("c/small/vip2"), s.id("c/small/vip3"))
			var counts []uint64
			for _, key := range paged(s, 2, pagesOf(s.limits().ListLimitKeys, s.id("c/"))) {
				counts = append(counts, key.Running, key.HeldBack)
			}
			s.same("running and held back", counts, []uint64{2, 2, 1, 3, 3, 1})
		},
	},
	{
		Name: "a rate lets the next job start when the window has passed",
		Why:  "spec A31: a window that is not empty keeps lease time moving",
		check: func(s *scene) {
			s.limit("api", registry.Limit{Starts: 1, PerMs: 100})
			a, b := s.workUnder("a", "api"), s.workUnder("b", "api")
			first := s.handedOut(9, a)[0].Lease
			s.complete(a, success(`1`))
			s.release(first)
			s.handedOutSoon(b)
			s.holds(s.held(b).ClaimedAtMs >= first.ClaimedAtMs+100, "two starts came within one window")
		},
	},
	{
		Name: "a paused kind waits, and its running work goes on",
		Why:  "spec A31: held-back work counts as waiting; a pause outlives changes of the limit",
		check: func(s *scene) {
			kind := registry.LimitTarget{Key: registry.KindKeyPrefix + s.prefix}
			a, b := s.work("a", registry.Rerunnable), s.work("b", registry.Rerunnable)
			lease := s.handedOut(1, a)[0].Lease
			s.done(s.limits().PauseLimit(s.ctx, kind, "down"))
			s.done(s.limits().SetLimit(s.ctx, kind, slots(9)))
			s.done(s.limits().RemoveLimit(s.ctx, kind))
			s.handedOut(9)
			s.renew(lease, longTTL)
			counts := must(s.queue().WorkCounts(s.ctx))(s)
			s.holds(slices.Contains(counts, registry.WorkCount{Kind: s.prefix, Running: 1, Waiting: 1, HeldBack: 1}), "the counts are %+v", counts)
			s.holds(slices.ContainsFunc(all(s, s.limits().ListLimits), func(r registry.LimitRecord) bool {
				return r.Key == kind.Key && r.Paused != nil && r.Paused.Reason == "down"
			}), "the pause is not listed")
			s.done(s.limits().ResumeLimit(s.ctx, kind))
			s.handedOut(9, b)
		},
	},
	{
		Name: "wrong keys and limits are refused",
		Why:  "spec 5.45, A16",
		check: func(s *scene) {
			job, id := s.job("a", registry.Rerunnable), s.work("b", registry.Rerunnable)
			for code, lists := range map[registry.Code][][]string{
				registry.CodeInvalidArgument: {{""}, {"kind/other"}, {"a", "a"}, {"a\n"}},
				registry.CodeTooLarge:        {{"1", "2", "3", "4", "5"}, {strings.Repeat("k", registry.MaxLimitKeyBytes+1)}},
			} {
				for _, job.LimitKeys = range lists {
					s.refused(code, failure(s.Registry.RegisterProcess(s.ctx, job)))
					s.refused(code, failure(s.queue().UpdateProcess(s.ctx, id, registry.ProcessUpdate{LimitKeys: &registry.LimitKeys{Keys: job.LimitKeys}})))
				}
			}
			for _, limit := range []registry.Limit{{Starts: 1}, {PerMs: 1}, {Starts: 1, PerMs: registry.MaxRateMs + 1}} {
				s.refused(registry.CodeInvalidArgument, s.limits().SetLimit(s.ctx, registry.LimitTarget{Key: id}, limit))
			}
			for _, prefix := range []string{"", "ki"} {
				s.refused(registry.CodeInvalidArgument, s.limits().PauseLimit(s.ctx, registry.LimitTarget{Key: prefix, Each: true}, ""))
			}
			s.done(s.limits().SetLimit(s.ctx, registry.LimitTarget{Key: registry.KindKeyPrefix + strings.Repeat("k", registry.MaxStringBytes)}, slots(1)))
		},
	},
}
