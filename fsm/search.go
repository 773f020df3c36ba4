package fsm

import (
	"cmp"
	"encoding/binary"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// Search finds one page of processes in an order that has no index. It scans all processes
// incrementally, one chunk per call to Next, so that it does not block writes. See spec 5.49.
type Search struct {
	// Done is set when Result is.
	Done   bool
	Result registry.SearchResult

	query   registry.ProcessQuery
	filter  *matcher
	copies  copyFinder
	visible func(kind string) bool
	pager   *pager[registry.ProcessRecord]
	// nowMs is the same for all pages, so that the duration of a running process stays constant.
	nowMs uint64
	// below is the ID below which the scan resumes. It runs in descending order, because IDs that
	// sort by time then yield the best matches first.
	below string
	// after is the last rank on the previous page. A process ranked after worst cannot be on this
	// page.
	after, worst *rank
	best         []ranked
	// part is a buffer. sink keeps the compiler from dropping the reads of prefetch.
	part []*process
	sink uint64
}

// rank is the place of a process in an order: the greater value first, then the greater id.
type rank struct {
	value uint64
	id    string
}

func (r rank) compare(other rank) int {
	if r.value != other.value {
		return cmp.Compare(other.value, r.value)
	}
	return strings.Compare(other.id, r.id)
}

type ranked struct {
	rank
	*process
}

// NewSearch starts a search among the processes of the visible kinds. nowMs is the current time, or
// 0 to use the state's clock, which does not advance without writes.
func NewSearch(query registry.ProcessQuery, request registry.PageRequest, nowMs uint64, visible func(kind string) bool) (*Search, error) {
	if query.NeedsLook {
		query.Filter.Status = cmp.Or(query.Filter.Status, registry.StatusAny)
	}
	query.Order = cmp.Or(query.Order, registry.OrderNewest)
	pager, err := newPager[registry.ProcessRecord](request, listSearch)
	if err != nil {
		return nil, err
	}
	// No text in UTF-8 has the byte 0xff.
	q := &Search{query: query, visible: visible, nowMs: nowMs, pager: pager, below: query.Filter.IDPrefix + "\xff"}
	if cursor := []byte(pager.after); request.Token != "" {
		if len(cursor) < 17 || cursor[0] != byte(query.Order) {
			return nil, errForeignToken()
		}
		q.nowMs, q.after = binary.BigEndian.Uint64(cursor[1:]), &rank{binary.BigEndian.Uint64(cursor[9:]), string(cursor[17:])}
	}
	q.filter, q.copies.scans = newMatcher(query.Filter, q.nowMs), make(map[string]copyScan)
	return q, nil
}

func (q *Search) cursor(r rank) string {
	return string(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64([]byte{byte(q.query.Order)}, q.nowMs), r.value)) + r.id
}

// Next scans the next chunk of processes.
func (q *Search) Next(v View) {
	s := v.state
	q.filter.withoutLocks = v.withoutLocks
	q.nowMs, q.part = cmp.Or(q.nowMs, s.ClockMs), q.part[:0]
	s.processes.Descend(q.below, func(id string, p *process) bool {
		if q.query.Filter.IDPrefix != "" && !strings.HasPrefix(id, q.query.Filter.IDPrefix) {
			return false
		}
		if len(q.part) > 0 || id != q.below {
			q.part = append(q.part, p)
		}
		return len(q.part) < registry.MaxPageExamined
	})
	q.copies.budget = registry.MaxPageExamined
	for some := range slices.Chunk(q.part, prefetched) {
		q.sink += prefetch(some)
		for _, p := range some {
			if !q.examine(s, p) {
				q.below = p.id + "\x00" // the next chunk begins with p
				return
			}
		}
	}
	if len(q.part) < registry.MaxPageExamined {
		q.finish(s)
		return
	}
	q.below = q.part[len(q.part)-1].id
}

// examine adds a process to the result if it matches. It returns false if that is not known yet.
func (q *Search) examine(s *state, p *process) (known bool) {
	if !q.filter.matches(s, p) || !q.visible(p.common.Identity.Kind) || q.query.NeedsLook && !s.needsLook(p, q.nowMs) {
		return true
	}
	if q.query.NeedsLook && p.ended() {
		if retried, known := q.copies.retried(s, p); retried || !known {
			return known
		}
	}
	q.Result.Total++
	q.consider(ranked{rank{q.valueOf(p), p.id}, p})
	return true
}

// prefetched processes fit into the processor's cache.
const prefetched = 128

// prefetch reads the values that a search needs, and returns a number without meaning. A search waits
// for memory most of the time, and in loops as short as these the processor waits for many reads at once.
func prefetch(some []*process) (sum uint64) {
	for _, p := range some {
		sum += uint64(len(p.id)) + p.createdAtMs + p.beganMs + uint64(p.bytes) + uint64(len(p.labels))
	}
	for _, p := range some {
		if p.firstStarted != nil {
			sum += p.firstStarted.StartedAtMs
		}
		if p.ran != nil {
			sum += p.ran.Attempts
		}
		if len(p.labels) > 0 {
			sum += uint64(len(p.labels[0].Key))
		}
		if p.terminal != nil {
			sum += p.terminal.OccurredAtMs + uint64(p.terminal.Semantics.Terminal.State)
		}
	}
	return sum
}

func (q *Search) valueOf(p *process) uint64 {
	switch q.query.Order {
	case registry.OrderEnded:
		return p.endedAtMs()
	case registry.OrderDuration:
		if startedMs, ok := p.startedAtMs(); ok {
			return max(startedMs, cmp.Or(p.endedAtMs(), q.nowMs)) - startedMs
		}
		return 0
	case registry.OrderAttempts:
		return p.runs().Attempts
	}
	return p.life
}

// consider keeps one more than a page, to know whether another page follows.
func (q *Search) consider(r ranked) {
	if q.after != nil && r.compare(*q.after) <= 0 || q.worst != nil && r.compare(*q.worst) > 0 {
		return
	}
	if q.best = append(q.best, r); len(q.best) >= 2*(q.pager.size+1) {
		q.sort()
		q.best = q.best[:q.pager.size+1]
		q.worst = new(q.best[q.pager.size].rank)
	}
}

func (q *Search) sort() {
	slices.SortFunc(q.best, func(a, b ranked) int { return a.compare(b.rank) })
}

func (q *Search) finish(s *state) {
	q.sort()
	for _, r := range q.best {
		record := r.Record()
		s.annotate(&record, r.process)
		if !q.pager.more(q.cursor(r.rank)) || !q.pager.add(record, pageBytes(&record)) {
			break
		}
	}
	q.Done, q.Result.Records, q.Result.NextPageToken = true, q.pager.page.Items, q.pager.page.NextToken
}
