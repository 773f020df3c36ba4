package fsm

import (
	"fmt"
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

// rowsRead counts the processes that a function visits or looks up.
func (r *rig) rowsRead(do func()) int {
	s := r.m.state
	table := &countingTable{orderedMap: s.processes}
	s.processes = table
	defer func() { s.processes = table.orderedMap }()
	do()
	return table.visited + table.lookups
}

func copyOfRoot(number int) *RegisterProcess {
	body := child(fmt.Sprint("root-retry-", number), "root")
	body.Registration.Parent = nil
	return body
}

// newCopiesRig has the canceled job "root", and canceled copies of it.
func newCopiesRig(t *testing.T, copies int) *rig {
	r := newTreeRig(t)
	r.must(&RaiseFormat{Format: NewestFormat})
	r.must(cancellation("root", false))
	for i := range copies {
		r.must(cancellation(r.must(copyOfRoot(i+1)).Process.id, false))
	}
	return r
}

func TestRetryCopy_ReadsFewEarlierCopies(t *testing.T) {
	cost := func(copies int) int {
		r := newCopiesRig(t, copies)
		return r.rowsRead(func() { r.done(copyOfRoot(copies+1).apply(r.m.state, Command{})) })
	}
	want(t, "rows read after 50 copies, as after 5", cost(50), cost(5))
}

func TestDecisiveCopies_HasTheRivalAndTheHighestNumber(t *testing.T) {
	r := newCopiesRig(t, 12)
	r.must(copyOfRoot(0))
	want(t, "the rival", r.refused(r.do(copyOfRoot(13)), registry.CodeAlreadyExists).Fields.Detail, "root-retry-0")
	r.m.Read(func(v View) {
		want(t, "the copies", fmt.Sprint(v.DecisiveCopies("root", "job", "key")), "[root-retry-0 root-retry-12]")
		want(t, "children before a spawn", v.CopiesHaveChildren("root"), false)
	})
	r.must(child("c", "root-retry-0"))
	r.m.Read(func(v View) { want(t, "children after a spawn", v.CopiesHaveChildren("root"), true) })
}

func TestMayHaveSpawned_SkipsOnlyCopies(t *testing.T) {
	for _, id := range []string{"a", "root-retry-child", "z"} {
		r := newTreeRig(t)
		r.must(copyOfRoot(1))
		v := View{state: r.m.state}
		want(t, "rows read", r.rowsRead(func() { want(t, "with a copy", v.MayHaveSpawned("root"), false) }), 0)
		r.must(child(id, "root"))
		want(t, "with the child "+id, v.MayHaveSpawned("root"), true)
	}
}

func TestListProcesses_ReadsOnlyTheChildrenThatFinishedSince(t *testing.T) {
	r := newTreeRig(t)
	ids := r.spawn(100)
	finish := func(id string) Body { return completion(id, success("1")) }
	r.each(ids[:50], finish)
	for _, id := range slices.Backward(ids[50:53]) {
		r.pass(10)
		r.must(finish(id))
	}
	filter := registry.ProcessListFilter{CausedBy: "root", EndedSinceMs: r.record(ids[52]).EndedAtMs}
	request := registry.PageRequest{Size: 2}
	var listed []string
	readPage := func(v View) {
		page, err := v.ListProcesses(filter, request)
		want(t, "the error", err, nil)
		for _, record := range page.Items {
			listed = append(listed, record.ID)
		}
		request.Token = page.NextToken
	}
	rows := r.rowsRead(func() {
		r.m.Read(readPage)
		r.m.Read(readPage)
	})
	if !slices.Equal(listed, ids[50:53]) || request.Token != "" || rows > 10 {
		t.Errorf("read %d rows to list %v, and the token is %q", rows, listed, request.Token)
	}
}
