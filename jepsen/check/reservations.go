package check

import "slices"

// This file finds the jobs that may have a reservation (spec A31, "Starvation"). The history cannot
// tell which of them do, because the sub-queues and grants of other kinds move the cursor that finds
// starving jobs. Every rule here therefore errs toward a reservation.

// recentGrants is the length of a key's history.
const recentGrants = 8

// pastGrant is a grant in a key's history.
type pastGrant struct {
	keys []string
	// age and since are the job's positions under its round-robin key and under its other keys.
	age, since int
}

// remember adds a grant to the histories of the keys that it filled or whose turn it took. The
// grant of a reserved job erases them instead, but a longer history only allows more.
func (l *limits) remember(j *keyedJob, repeated bool) {
	l.position++
	grant := pastGrant{keys: j.Keys, age: j.age, since: max(j.age, l.turns[j.Keys[0]])}
	if repeated {
		grant.age, grant.since = l.position, l.position
	}
	for _, key := range j.Keys {
		takesTurns := prefixOf(key).Each
		if takesTurns {
			l.turns[key] = l.position
		}
		if all := l.recent[key]; takesTurns || l.isFull(key) {
			l.recent[key] = append(all[max(0, len(all)+1-recentGrants):], grant)
		}
	}
}

// markStarved marks the jobs that can be starving at some time before the next write. A mark lasts
// until the job is leased or paused, because a reservation outlives the evidence for it.
func (l *limits) markStarved() {
	for _, j := range l.queue {
		j.starved = !slices.ContainsFunc(j.Keys, l.isPaused) && (j.starved && !l.leased(j) || l.mayStarve(j))
	}
}

// mayStarve omits the conditions that time alone can fulfill: that the job's own lease is over, and
// that its uncontested keys are not full. All jobs have one kind and one priority.
func (l *limits) mayStarve(j *keyedJob) bool {
	if slices.ContainsFunc(l.queue, func(o *keyedJob) bool { return o.age < j.age && !l.leased(o) && slices.Equal(o.Keys, j.Keys) }) {
		return false
	}
	since := j.age
	if len(l.overtakers(j, j.Keys[0], since)) == 0 {
		since = max(since, l.turns[j.Keys[0]])
	}
	contested := slices.DeleteFunc(slices.Clone(j.Keys), func(key string) bool { return len(l.overtakers(j, key, since)) == 0 })
	lacksOne := func(g pastGrant) bool {
		return slices.ContainsFunc(contested, func(key string) bool { return !slices.Contains(g.keys, key) })
	}
	crossed := 0
	for _, key := range contested {
		if slices.ContainsFunc(l.overtakers(j, key, since), lacksOne) {
			crossed++
		}
	}
	return crossed >= 2 && slices.ContainsFunc(contested, l.isFull)
}

// overtakers returns the grants in a key's history that overtook a job with the position since.
func (l *limits) overtakers(j *keyedJob, key string, since int) []pastGrant {
	return slices.DeleteFunc(slices.Clone(l.recent[key]), func(g pastGrant) bool {
		if prefixOf(key).Each {
			return g.age <= j.age
		}
		return g.since <= since
	})
}

// mayBeHeld reports whether a reservation may hold the last grant under one of a job's keys. A
// reserved job that has capacity would go first instead, unless a low headroom holds it back.
func (l *limits) mayBeHeld(j *keyedJob) bool {
	return slices.ContainsFunc(l.queue, func(r *keyedJob) bool {
		return r.starved && !l.leased(r) && (!l.hasRoom(r) || l.mayBeLow()) &&
			slices.ContainsFunc(j.Keys, func(key string) bool { return slices.Contains(r.Keys, key) && l.room(key) == 1 })
	})
}
