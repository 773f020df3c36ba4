package fsm

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strconv"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// ListQuestions reads one page of the open questions of the visible kinds, oldest first. Spec 16.3.
func (v View) ListQuestions(filter registry.QuestionFilter, request registry.PageRequest, visible func(kind string) bool) (registry.Page[registry.OpenQuestion], error) {
	pager, err := newPager[registry.OpenQuestion](request, listQuestions)
	if err != nil {
		return pager.page, err
	}
	after := new(question)
	if cursor := []byte(pager.after); request.Token != "" {
		if len(cursor) <= 16 {
			return pager.page, errForeignToken()
		}
		after = &question{atMs: binary.BigEndian.Uint64(cursor), sequence: binary.BigEndian.Uint64(cursor[8:]), processID: string(cursor[16:])}
	}
	list := narrowestList(filter)
	matcher := newMatcher(registry.ProcessListFilter{Kind: filter.Kind, Labels: filter.Labels}, 0)
	v.state.questions.listed.Ascend(listedQuestion{list, after}, func(q listedQuestion) bool {
		cursor := q.cursor()
		if q.list == list && cursor == pager.after {
			return true
		}
		if q.list != list || !pager.more(cursor) {
			return false
		}
		p, _ := v.state.processes.Get(q.processID)
		if !matcher.matches(v.state, p) || !visible(p.common.Identity.Kind) {
			return true
		}
		open := q.describe(p)
		return pager.add(open, questionBytes(&open))
	})
	return pager.page, nil
}

func narrowestList(filter registry.QuestionFilter) questionList {
	switch {
	case filter.ProcessID != "":
		return questionList{by: byProcess, key: filter.ProcessID}
	case len(filter.Labels) > 0:
		return questionList{byLabel, filter.Labels[0].Key, filter.Labels[0].Value}
	case filter.Kind != "":
		return questionList{by: byKind, key: filter.Kind}
	}
	return questionList{}
}

func (q *question) cursor() string {
	return string(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, q.atMs), q.sequence)) + q.processID
}

func (q *question) describe(p *process) registry.OpenQuestion {
	open := registry.OpenQuestion{ProcessID: p.id, Kind: p.common.Identity.Kind, Labels: p.labels, Keys: p.givenKeys(), AskedAtMs: q.atMs}
	q.Describe(p.findEvent, &open)
	return open
}

// questionBytes is about how many bytes a question takes on the wire.
func questionBytes(q *registry.OpenQuestion) int {
	size := 128 + len(q.ProcessID) + len(q.Kind) + len(q.Name) + len(q.Title) + len(q.Payload) + len(q.Schema)
	for _, key := range q.Keys {
		size += 8 + len(key)
	}
	for _, label := range q.Labels {
		size += 32 + len(label.Key) + len(label.Value)
	}
	return size
}

// Question returns the question of a job that has a number, or the zero value. It also finds one that is not
// open, because a continue may open it again.
func (v View) Question(id string, number uint64) registry.OpenQuestion {
	p, ok := v.state.processes.Get(id)
	if !ok || !p.asked {
		return registry.OpenQuestion{}
	}
	if open := v.state.questions.withNumber(id, number); len(open) > 0 {
		return open[0].describe(p)
	}
	digits := strconv.AppendUint(nil, number, 10)
	for _, e := range slices.Backward(p.events) {
		if !rules.MayAsk(&e.ProcessEvent) || !bytes.Contains(e.Payload, digits) {
			continue
		}
		if round, opens := rules.RoundOf(&e.ProcessEvent); opens && round.Number == number {
			return (&question{Round: round, atMs: e.OccurredAtMs}).describe(p)
		}
	}
	return registry.OpenQuestion{}
}
