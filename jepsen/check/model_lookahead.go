package check

import (
	"cmp"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// ahead indexes the history for lookahead. It knows which revisions unknown operations can have
// created, and the next responses about each process. The replay can thus drop a world as soon as
// an unknown operation contradicts such a response, instead of carrying it until then.
type ahead struct {
	// about has the known operations on each process's row, ordered by revision, and unknown the
	// unknown ones.
	about, unknown map[string][]*history.Op
	// several has the known operations that may change several rows, ordered by revision, and
	// severalUnknown the unknown ones.
	several, severalUnknown []*history.Op
	// handed has the dispatches of each process, ordered by revision.
	handed map[string][]handedAt
	// gaps counts, up to each revision, the revisions that unknown operations may have created.
	gaps []int
	// ids maps an operation's index to its process, or to "" if it has several or none.
	ids map[int]string
}

func lookAhead(v *view, never map[int]bool, groups map[uint64][]*history.Op, last uint64) *ahead {
	a := &ahead{
		about: make(map[string][]*history.Op), unknown: make(map[string][]*history.Op), handed: make(map[string][]handedAt),
		gaps: make([]int, last+1), ids: make(map[int]string, len(v.Ops)),
	}
	for _, o := range v.Ops {
		a.ids[o.Index], _ = processOf(o.Call)
	}
	for _, o := range v.judged {
		for _, c := range o.Answer.Claims {
			a.handed[c.Record.ID] = append(a.handed[c.Record.ID], handedAt{o.Info.Revision, c.Record.Life, c.Attempt})
		}
		switch id := a.ids[o.Index]; {
		case onGrants(o.Call):
		case id != "":
			a.about[id] = append(a.about[id], o)
		case !history.IsRead(o.Call):
			a.several = append(a.several, o)
		}
	}
	for _, o := range v.unknown {
		switch id := a.ids[o.Index]; {
		case never[o.Index] || onGrants(o.Call):
		case id != "":
			a.unknown[id] = append(a.unknown[id], o)
		default:
			a.severalUnknown = append(a.severalUnknown, o)
		}
	}
	for revision := uint64(1); revision <= last; revision++ {
		a.gaps[revision] = a.gaps[revision-1]
		if makerOf(groups[revision]) == nil {
			a.gaps[revision]++
		}
	}
	return a
}

// handedAt is one dispatch of a process by ClaimNext, with its attempt number.
type handedAt struct{ revision, life, attempt uint64 }

// tooOften reports whether a world has dispatched p too often by a revision: the next known
// dispatch in the same generation does not have a greater attempt number.
func (a *ahead) tooOften(p *model.Process, revision uint64) bool {
	handed := a.handed[p.Registration.ID]
	i := slices.IndexFunc(handed, func(h handedAt) bool { return h.revision > revision })
	return i >= 0 && handed[i].life == p.Life && handed[i].attempt <= p.Runs.Attempts
}

// makerOf returns the operation of a group that certainly created its revision, because it
// succeeded and its call always changes the state. It returns nil if there is none.
func makerOf(group []*history.Op) *history.Op {
	for _, o := range group {
		if o.Outcome != history.OK {
			continue
		}
		switch call := o.Call.(type) {
		case model.ClaimProcessLease, model.ReclaimProcessLease, model.RenewProcessLease:
			if grants(o) != nil {
				return o
			}
		case model.AppendEvent:
			if call.Request.Replay == nil {
				return o
			}
		case model.ClaimNext:
			if len(o.Answer.Claims) > 0 {
				return o
			}
		case model.GrantHandle, model.SetProcessWait, model.ClearProcessWait:
			return o
		}
	}
	return nil
}

// onGrants reports whether a call concerns only handle grants, and neither changes nor reads a row.
func onGrants(call model.Op) bool {
	switch call.(type) {
	case model.GrantHandle, model.RevokeHandle, model.TransferHandleGrants, model.HasHandleGrant, model.HandleGrantsForProcess:
		return true
	}
	return false
}

// maxAhead bounds the combinations of unknown operations that are tried to explain the next
// response about a process.
const maxAhead = 200

// maxLooks bounds how many responses about a process are compared in advance.
const maxLooks = 20

// survives reports whether a world in which the unknown operation o has just created a revision is
// consistent with the next responses about o's process, or about each process that o leased. It
// returns true if that cannot be decided yet. The world adopts the values in those responses.
func (r *replay) survives(w *world, o *history.Op) bool {
	if call, hands := o.Call.(model.ClaimNext); hands {
		for id, p := range w.state.Processes {
			got := p.Lease.Held && p.Lease.Owner.SameIncarnation(call.Owner)
			if got && (r.ahead.tooOften(p, w.state.Revision) || !r.survivesRow(w, id)) {
				return false
			}
		}
		return true
	}
	id := r.ahead.ids[o.Index]
	return id == "" || onGrants(o.Call) || r.survivesRow(w, id)
}

// survivesRow implements survives for one process's row.
func (r *replay) survivesRow(w *world, id string) bool {
	at := w.state.Revision
	row := w.only(id)
	for i, next := range r.ahead.nextAbout(id, at) {
		if i == maxLooks || r.crosses(row, id, at, next.Info.Revision) {
			return true
		}
		makers := r.ahead.makersAbout(id, next.Info.Revision)
		if len(makers) > 1 {
			return true
		}
		makes := len(makers) == 1
		if makes {
			next = makers[0] // the others only observe its result
		}
		open := r.mayInterfere(row, id, at, next.Info.Revision)
		budget := maxAhead
		if len(open) == 0 && !makes {
			row.correct(next)
		}
		if possible := r.leads(row, next, id, open, &budget); !possible || makes {
			return possible
		}
		if len(open) == 0 {
			w.state.Processes[id] = row.state.Processes[id]
			w.setVague(id, row.vague[id])
		}
	}
	return true
}

// nextAbout returns the known operations on a process after a revision.
func (a *ahead) nextAbout(id string, revision uint64) []*history.Op {
	about := a.about[id]
	first, _ := slices.BinarySearchFunc(about, revision+1, func(o *history.Op, revision uint64) int { return cmp.Compare(o.Info.Revision, revision) })
	return about[first:]
}

// makersAbout returns the known operations on a process that may have created a revision.
func (a *ahead) makersAbout(id string, revision uint64) (makers []*history.Op) {
	for _, o := range a.nextAbout(id, revision-1) {
		if o.Info.Revision != revision {
			break
		}
		if !onlyLooks(o) {
			makers = append(makers, o)
		}
	}
	return makers
}

// only returns a copy of the world that contains just one process.
func (w *world) only(id string) *world {
	state := *w.state
	state.Processes, state.Grants = make(map[string]*model.Process, 1), nil
	if p := w.state.Processes[id]; p != nil {
		state.Processes[id] = p
	}
	row := &world{state: &state, used: w.used}
	if v, ok := w.vague[id]; ok {
		row.vague = map[string]vague{id: v}
	}
	return row
}

// onlyLooks reports whether an operation cannot have created its revision.
func onlyLooks(o *history.Op) bool { return o.Outcome != history.OK || history.IsRead(o.Call) }

// crosses reports whether a multi-process operation may have changed a process's row between two
// revisions.
func (r *replay) crosses(w *world, id string, from, to uint64) bool {
	a := r.ahead
	i, _ := slices.BinarySearchFunc(a.several, from+1, func(o *history.Op, revision uint64) int { return cmp.Compare(o.Info.Revision, revision) })
	for ; i < len(a.several) && a.several[i].Info.Revision <= to; i++ {
		if w.reaches(a.several[i], id) {
			return true
		}
	}
	return a.gaps[to] > a.gaps[from] && slices.ContainsFunc(a.severalUnknown, func(u *history.Op) bool {
		return !deletesSession(u) && r.isOpen(w, u, to) && w.reaches(u, id)
	})
}

// isOpen reports whether an unknown operation has not yet taken effect in a world, but may do so by
// revision to.
func (r *replay) isOpen(w *world, u *history.Op, to uint64) bool {
	return !w.has(u.Index) && u.InvokeNs <= r.returned[to] && !r.over(w, u)
}

// deletesSession reports whether an operation deletes a session scope. That affects several
// processes, but changes each row independently.
func deletesSession(o *history.Op) bool {
	_, deletes := o.Call.(model.DeleteSessionProcessState)
	return deletes
}

// reaches reports whether a multi-process operation may change a process's row.
func (w *world) reaches(o *history.Op, id string) bool {
	p := w.state.Processes[id]
	if o.Outcome == history.Refused {
		return false
	}
	switch call := o.Call.(type) {
	case model.DeleteSessionProcessState:
		if p == nil {
			return true
		}
		target := p.Registration.WakeTarget
		return target != nil && target.SessionID == call.SessionID
	case model.ClaimNext:
		if o.Outcome == history.Unknown {
			return p == nil || p.IsOf(call.Kinds)
		}
		return slices.ContainsFunc(o.Answer.Claims, func(c registry.ClaimedProcess) bool { return c.Lease.ProcessID == id })
	}
	return true
}

// mayInterfere returns the unknown operations that may have changed the row of a process
// between two revisions.
func (r *replay) mayInterfere(w *world, id string, from, to uint64) (open []*history.Op) {
	if r.ahead.gaps[to] == r.ahead.gaps[from] {
		return nil
	}
	for _, u := range r.ahead.unknown[id] {
		if r.isOpen(w, u, to) {
			open = append(open, u)
		}
	}
	for _, u := range r.ahead.severalUnknown {
		if deletesSession(u) && r.isOpen(w, u, to) && w.reaches(u, id) {
			open = append(open, u)
		}
	}
	return open
}

// leads reports whether o's response is possible after some of the unknown operations in open.
func (r *replay) leads(row *world, o *history.Op, id string, open []*history.Op, budget *int) bool {
	*budget--
	if *budget < 0 || row.agrees(o, id) || !onlyLooks(o) && row.makes(o, id) {
		return true
	}
	for _, u := range open {
		if row.has(u.Index) {
			continue
		}
		for _, c := range r.choices(row, u, span{r.position, place(o.Info)}) {
			if next := r.take(row, c, u); next != nil && r.leads(next, o, id, open, budget) {
				return true
			}
		}
	}
	return false
}

// alone reports whether only the known operation o can have created its revision in a world,
// because no unknown operation can have changed the row first.
func (r *replay) alone(w *world, o *history.Op) bool {
	id, revision := r.ahead.ids[o.Index], o.Info.Revision
	return id != "" && !onGrants(o.Call) && !w.vague[id].leaseVague &&
		!r.crosses(w, id, revision-1, revision) && len(r.mayInterfere(w, id, revision-1, revision)) == 0
}

// agrees reports whether the response to an operation without effect is possible, considering only
// the row of its process.
func (w *world) agrees(o *history.Op, id string) bool {
	return slices.ContainsFunc(w.split(id, o.Info.LeaseTimeMs), func(each *world) bool {
		look := each.only(id)
		look.state.Revision = o.Info.Revision
		return look.looks(o) == nil
	})
}

// makes reports whether an operation can have created its revision and returned its response,
// considering only the row of its process. The preceding fencing token is derived from the
// response, because the leases of other processes are not known here.
func (w *world) makes(o *history.Op, id string) bool {
	return slices.ContainsFunc(w.split(id, o.Info.LeaseTimeMs), func(each *world) bool {
		made := each.fork(id)
		made.state.Revision = o.Info.Revision - 1
		if l := grants(o); l == nil {
			made.correct(o)
		} else if l.FencingToken > 0 {
			made.state.Fencing = l.FencingToken - 1
		}
		made.at(place(o.Info))
		answer := made.state.Do(asked(o))
		return made.state.Revision == o.Info.Revision && differs(o, answer) == nil
	})
}
