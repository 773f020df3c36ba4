//go:build unix && slow

package scenarios

import (
	"crypto/rand"
	"testing"

	"github.com/holdfast-registry/holdfast/work"
)

// TestAConversationChangesItsLanguage has one language continue a job as new, and the next one replay
// the generation that it has begun, and continue that.
func TestAConversationChangesItsLanguage(t *testing.T) {
	t.Parallel()
	w := newWorldOf(t, 1)
	tests := make(map[string]func(*testing.T))
	for from, to := range successors() {
		tests[from+" to "+to] = func(t *testing.T) { handOverConversation(t, w, from, to) }
	}
	concurrently(t, 3, tests)
}

func handOverConversation(t *testing.T, w *world, from, to string) {
	kind := from + "-" + to
	long := op{Op: "long", Name: "long"}
	continues := func(next ...op) op { return op{Op: "continue", Ops: next} }
	third := continues(write("three"), signalWait("message"), step("reply"), long)
	second := continues(write("two "), signalWait("message"), step("reply"), long, signalWait("go"), third)
	first := ops(write("one "), signalWait("message"), step("reply"), second)

	j := &job{world: w, t: t, id: kind + "-" + rand.Text(), effects: make(map[string][]effect)}
	w.jobs.Store(j.id, j)
	send := func(id string, value bool) {
		holder, err := work.SignalOrSubmit(t.Context(), w.client, kind, "key", first, "message", value, work.ID(id))
		check(t, err)
		if holder.ID != j.id {
			t.Fatalf("job %s got the signal, want %s", holder.ID, j.id)
		}
	}
	send(j.id, true)
	send(j.id+"-2", true)
	send(j.id+"-3", false)
	worker := w.start(t, from, kind)
	j.awaitEffect("reply", 2)
	j.awaitSuspension()
	worker.shutDown(t)

	w.start(t, to, kind)
	j.signal("go", true)
	record := j.completes(`[null, false, "reply", false]`)
	j.had(map[string]int{"reply": 3})
	j.wrote("one two three")
	keys := make(map[string]bool)
	for _, made := range j.made("reply") {
		keys[made.Key] = true
	}
	if len(keys) != 3 || record.Runs.Successor != "" || len(record.Runs.Warnings) > 0 {
		t.Errorf("want 3 idempotency keys, no successor and no warning; got %d keys, and %s", len(keys), j.describe())
	}
}
