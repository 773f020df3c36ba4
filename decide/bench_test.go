package decide

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

const (
	stepSchema = `{"type":"object","required":["step"],"properties":{"step":{"type":"integer","minimum":0},"text":{"type":"string","maxLength":1000},
		"tags":{"type":"array","items":{"enum":["a","b","c"]}}},"additionalProperties":false}`
	step = `{"step":12,"text":"some text of a usual length","tags":["a","c"]}`
)

// BenchmarkAppend is a whole append, from the request to the answer.
func BenchmarkAppend(b *testing.B) {
	text := registry.Selector{Kind: registry.SelectPointer, Text: "/text"}
	for _, c := range []struct {
		name, schema, payload string
		semantics             registry.EventSemanticsSpec
	}{
		{"plain", `{}`, step, registry.EventSemanticsSpec{}},
		{"schema", stepSchema, step, registry.EventSemanticsSpec{}},
		{"wake", `{}`, step, registry.EventSemanticsSpec{Wake: &registry.WakeSpec{Input: text}}},
		{"8KiB", `{}`, `{"text":"` + strings.Repeat("a line\\n", 1000) + `"}`, registry.EventSemanticsSpec{}},
	} {
		b.Run(c.name, func(b *testing.B) {
			benchmarkWrites(b, job("", c.schema, c.semantics), func(r *Registry, id string) error {
				_, err := r.AppendEvent(b.Context(), id, appendNote(c.payload, ""), nil)
				return err
			})
		})
	}
}

// BenchmarkAppendStep appends the results of steps, at the top level and inside a scope.
func BenchmarkAppendStep(b *testing.B) {
	for _, c := range []struct{ name, key string }{{"top", "work.step:1:charge "}, {"nested", "work.outcome:order/charge "}} {
		b.Run(c.name, func(b *testing.B) {
			n := 0
			benchmarkWrites(b, jobWithJournal(""), func(r *Registry, id string) error {
				n++
				request := appendNote(step, fmt.Sprint(c.key, n))
				request.EventType = "work.step"
				_, err := r.AppendEvent(b.Context(), id, request, nil)
				return err
			})
		})
	}
}

// BenchmarkRegister repeats registrations.
func BenchmarkRegister(b *testing.B) {
	registration := job("", stepSchema, registry.EventSemanticsSpec{})
	benchmarkWrites(b, registration, func(r *Registry, id string) error {
		registration.ID = id
		_, err := r.RegisterProcess(b.Context(), registration)
		return err
	})
}

// BenchmarkComplete stores an output, and repeats that.
func BenchmarkComplete(b *testing.B) {
	output := registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(step)}
	benchmarkWrites(b, job("", `{}`, registry.EventSemanticsSpec{}), func(r *Registry, id string) error {
		_, err := r.CompleteProcess(b.Context(), id, output, nil)
		return err
	})
}

// benchmarkWrites writes to a thousand processes in turn. It begins with a new state
// after ten rounds: a faster program must not have to work on a larger one.
func benchmarkWrites(b *testing.B, registration registry.ProcessRegistration, write func(r *Registry, id string) error) {
	const processes, rounds = 1000, 10
	ids := make([]string, processes)
	for i := range ids {
		ids[i] = fmt.Sprintf("process-%d", i)
	}
	var r *Registry
	var log *testLog
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		if i%(processes*rounds) == 0 {
			b.StopTimer()
			r, log = newTestRegistry(b)
			for _, id := range ids {
				registration.ID = id
				mustRegister(b, r, registration)
			}
			b.StartTimer()
		}
		log.commands = log.commands[:0]
		if err := write(r, ids[i%processes]); err != nil {
			b.Fatal(err)
		}
	}
}
