package jobapi_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/jobapi"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
)

const cachedJournals = "derived-keys, cached-journals"

// metric returns a gauge or a counter of the leader.
func (a *api) metric(name string) int {
	a.t.Helper()
	families, err := a.nodes.Nodes[a.nodes.AwaitLeader()].Metrics().Gather()
	check(a.t, err)
	for _, family := range families {
		if family.GetName() == name {
			return int(family.Metric[0].GetCounter().GetValue() + family.Metric[0].GetGauge().GetValue())
		}
	}
	a.t.Fatalf("there is no metric %s", name)
	return 0
}

// pad makes the journal long.
func (x attempt) pad(path string, bytes int) {
	x.t.Helper()
	x.advance(`"records": [{"path": %q, "result": %q}]`, path, strings.Repeat("x", bytes)).has(`{"state": "running"}`)
}

func TestPollJobs_LeavesOutALongJournalOnRequest(t *testing.T) {
	a := start(t, 1, nil)
	a.accept = cachedJournals
	a.submit("j", "")
	x := a.poll()
	x.pad("short", 1)
	x.finish(`"release": true`)
	x = a.poll()
	x.has(`{"journal": [{"path": "short"}], "journal_id": null, "journal_after": null}`)
	x.pad("long", 5000)
	x.finish(`"release": true`)

	x = a.poll()
	id := x.has(`{"lease": {"inherited": 2}, "journal": [], "journal_after": 0}`).at("journal_id")
	a.call("ReadJournal", `{"job_id": "j", "after": 1}`).has(`{"journal": [{"path": "long"}], "journal_id": %s, "journal_end": 2}`, id)
	a.call("ReadJournal", `{"job_id": "j", "after": 3}`).has(`{"journal": [], "journal_id": null}`)
	x.finish(`"release": true`)

	a.accept = ""
	a.poll().has(`{"journal": [{}, {}], "journal_id": null, "journal_after": null}`)

	// A worker cannot tell a new leader from a restored backup, which has other events at these positions.
	a.nodes.Stop(0)
	a.nodes.StartNode(0, a.nodes.Dir(0))
	a.url = "http://" + a.nodes.Nodes[a.nodes.AwaitLeader()].HTTPAddr()
	if next := a.call("ReadJournal", `{"job_id": "j"}`).has(`{"journal_end": 2}`).at("journal_id"); next.value == id.value {
		t.Errorf("the journal still has the ID %s", id)
	}
}

func TestPollJobs_ForwardsThatTheWorkerCaches(t *testing.T) {
	a := start(t, 3, nil)
	a.accept = cachedJournals
	a.submit("j", "")
	x := a.poll()
	x.pad("long", 5000)
	x.finish(`"release": true`)
	a.poll().has(`{"journal": [], "journal_after": 0}`)
}

// Each pattern takes turns that add the same number of events, so a late turn must parse no more than an early one.
func TestJournalCache_ParsesOnlyNewEvents(t *testing.T) {
	spawn := func(x attempt, child int) {
		x.advance(`"records": [{"path": "c%d", "spawn": {"job": {"kind": "job"}}}]`, child)
	}
	// Each one suspends the job, wakes it, and returns the waits to send then.
	for name, suspendAndWake := range map[string]func(x attempt, turn int) string{
		"signals": func(x attempt, turn int) string {
			wait := fmt.Sprintf(`{"path": "m%d", "offer_id": "%d m%[1]d"}`, turn, turn+1)
			x.suspend(`"records": [{"path": "m%d", "signal": "m"}], "waits": [%s]`, turn, wait)
			x.api.call("SignalJob", `{"job_id": "j", "name": "m", "request_id": "r%d"}`, turn)
			return wait
		},
		"questions": func(x attempt, turn int) string {
			number := x.advance(`"records": [{"path": "q%d", "question": true}]`, turn).at("recorded", 0, "number")
			x.suspend(`"records": [{"path": "q%d/send", "sent_within_ms": %d}], "waits": [{"path": "q%[1]d"}]`, turn, day)
			x.api.get("j").has(`{"questions": [{"number": %s}]}`, number)
			x.api.call("AnswerJob", `{"job_id": "j", "value": 1}`)
			return fmt.Sprintf(`{"path": "q%d", "offer_id": "%s q%[1]d"}`, turn, number)
		},
		"batches of children": func(x attempt, turn int) string {
			spawn(x, 2*turn)
			spawn(x, 2*turn+1)
			waits := fmt.Sprintf(`{"path": "c%d", "group": 1}, {"path": "c%d", "group": 1}`, 2*turn, 2*turn+1)
			x.suspend(`"waits": [%s]`, waits)
			for range 2 {
				x.api.poll().finish(`"result": 1`)
			}
			return waits
		},
		"a window of selects": func(x attempt, turn int) string {
			if turn == 0 {
				spawn(x, 0)
			}
			oldest := x.api.poll()
			x.advance(`"records": [{"path": "c%d", "spawn": {"job": {"kind": "job", "priority": 0}}}]`, turn+1)
			members := []journal.Path{journal.Path(fmt.Sprint("c", turn)), journal.Path(fmt.Sprint("c", turn+1))}
			wait := fmt.Sprintf(`{"path": %q, "members": [%q, %q]}`, string(journal.GroupSelect.Path("", members)), members[0], members[1])
			x.suspend(`"waits": [%s]`, wait)
			oldest.finish(`"result": 1`)
			return wait
		},
	} {
		t.Run(name, func(t *testing.T) {
			a := start(t, 1, nil)
			a.accept = cachedJournals
			a.submit("j", `, "priority": 9`)
			x := a.poll()
			x.pad("long", 5000)
			var parsed []int
			end := "0"
			for turn := range 6 {
				before := a.metric("holdfast_journal_events_parsed_total")
				waits := suspendAndWake(x, turn)
				x = a.poll()
				x.has(`{"lease": {"job_id": "j"}, "journal": []}`)
				end = a.call("ReadJournal", `{"job_id": "j", "after": %s}`, end).at("journal_end").String()
				x.advance(`"waits": [%s]`, waits).at("resolved", 0).has(`{"done": true}`)
				parsed = append(parsed, a.metric("holdfast_journal_events_parsed_total")-before)
			}
			if slices.Max(parsed[1:]) != parsed[1] || a.metric("holdfast_journal_cache_misses_total") != 1 {
				t.Errorf("the turns parsed %v events, with %d misses", parsed, a.metric("holdfast_journal_cache_misses_total"))
			}
			x.finish(`"result": 1`)
			if bytes := a.metric("holdfast_journal_cache_bytes"); bytes != 0 {
				t.Errorf("the cache has %d bytes after the job has finished", bytes)
			}
		})
	}
}

func TestJournalCache_StaysWithinItsLimit(t *testing.T) {
	slowtest.Mark(t)
	a := start(t, 1, func(c *node.Config) { c.Limits.StateBytes = 8 * jobapi.MinCacheBytes })
	const resultBytes, results = 1_000_000, jobapi.MinCacheBytes/2/1_000_000 + 1
	for _, id := range []string{"evicted", "cached"} {
		a.submit(id, "")
		x := a.poll()
		for i := range results {
			a.call("AdvanceJobs", `{"attempts": [{"lease": %s, "records": [{"path": "r%d", "result": %q}]}]}`, x.at("lease"), i, strings.Repeat("x", resultBytes))
		}
		x.suspend(`"records": [{"path": "m", "signal": "m"}], "waits": [{"path": "m"}]`)
	}
	if bytes := a.metric("holdfast_journal_cache_bytes"); bytes < results*resultBytes || bytes > jobapi.MinCacheBytes {
		t.Errorf("the cache has %d bytes, and should have one of the two journals", bytes)
	}
}
