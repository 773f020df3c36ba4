package journal

// DroppedCompensations returns the children whose spawn is discarded while results that they may undo
// are kept. The first is a cleanup child or was spawned after a failure that is discarded, and the
// others are all that follow it. A journal does not say which results a child undoes. Spec 9.6.
func (p *Plan) DroppedCompensations() (ids []string) {
	outcomes := p.latestOutcomes()
	keepsWork := false
	for i := range p.events {
		event, e := &p.events[i], p.events[i].Entry
		switch {
		case !event.discarded:
			keepsWork = keepsWork || e.Kind == KindResult || e.Kind == KindCounted || e.Kind == KindSpawn
		case keepsWork && e.Kind == KindSpawn:
			failure := outcomes[e.After]
			if len(ids) > 0 || event.late || failure != nil && failure.discarded || p.children.IsCleanup(e.Child) {
				ids = append(ids, e.Child)
			}
		}
	}
	return ids
}
