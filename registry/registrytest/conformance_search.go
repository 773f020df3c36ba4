package registrytest

import "github.com/holdfast-registry/holdfast/registry"

// searched reads all pages of a search among the work of this check, two on each.
func (s *scene) searched(query registry.ProcessQuery) []string {
	s.Helper()
	query.Filter.Kind = s.prefix
	ids := []string{}
	for page := (registry.PageRequest{Size: 2}); ; {
		result := must(s.Registry.(registry.Search).SearchProcesses(s.ctx, query, page))(s)
		ids = append(ids, idsOf(result.Records)...)
		if page.Token = result.NextPageToken; page.Token == "" {
			equal(s, "the total", result.Total, uint64(len(ids)))
			return ids
		}
	}
}

var searchChecks = []Check{
	{
		Name: "a search has each process once, in its order",
		Why:  "spec 5.49",
		check: func(s *scene) {
			c, a, b := s.work("c", registry.Rerunnable), s.work("a", registry.Rerunnable), s.work("b", registry.Rerunnable)
			s.release(s.handedOut(1, c)[0].Lease)
			s.later(s.complete(b, success(`1`)).UpdatedAtMs)
			s.complete(a, success(`1`))
			all := registry.ProcessListFilter{Status: registry.StatusAny}
			s.same("the newest first", s.searched(registry.ProcessQuery{Filter: all}), []string{b, a, c})
			s.same("the last end first", s.searched(registry.ProcessQuery{Filter: all, Order: registry.OrderEnded}), []string{a, b, c})
			s.same("the most attempts first", s.searched(registry.ProcessQuery{Filter: all, Order: registry.OrderAttempts}), []string{c, b, a})
			s.same("the longest first", s.searched(registry.ProcessQuery{Filter: all, Order: registry.OrderDuration}), []string{c, b, a})
			s.same("those that run", s.searched(registry.ProcessQuery{}), []string{c})
			s.same("those that need a look", s.searched(registry.ProcessQuery{NeedsLook: true}), []string{})
		},
	},
	{
		Name: "a search refuses an unknown order, and the page token of another one",
		Why:  "spec 5.49, A15",
		check: func(s *scene) {
			search := s.Registry.(registry.Search)
			s.process("a")
			s.process("b")
			first := must(search.SearchProcesses(s.ctx, registry.ProcessQuery{}, registry.PageRequest{Size: 1}))(s)
			s.refused(registry.CodeInvalidArgument, failure(search.SearchProcesses(s.ctx, registry.ProcessQuery{Order: registry.OrderEnded}, registry.PageRequest{Token: first.NextPageToken})))
			s.refused(registry.CodeInvalidArgument, failure(search.SearchProcesses(s.ctx, registry.ProcessQuery{Order: 99}, registry.PageRequest{})))
		},
	},
	{
		Name:  "activity counts a registration, and has no more than six hours",
		Why:   "spec 5.50",
		Needs: NeedsActivities,
		check: func(s *scene) {
			activities := s.Registry.(registry.Activities)
			s.work("a", registry.Rerunnable)
			activity := must(activities.Activity(s.ctx, 0))(s)
			submitted := uint64(0)
			for _, of := range activity.Kinds {
				equal(s, "points", len(of.Points), registry.MaxActivityPoints)
				for _, point := range of.Points {
					// Other checks may have taken the room for kinds.
					if of.Kind == s.prefix || of.Others {
						submitted += point.Submitted
					}
				}
			}
			s.holds(submitted > 0, "the registration was not counted: %+v", activity)
			s.refused(registry.CodeInvalidArgument, failure(activities.Activity(s.ctx, registry.MaxActivityMs+1)))
		},
	},
}
