package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// TestTheSizeOfTheStateIsAboutItsMemory compares the estimate with the heap.
func TestTheSizeOfTheStateIsAboutItsMemory(t *testing.T) {
	slowtest.Mark(t)
	const rows = 5000
	for name, bodies := range map[string]func(i int) []Body{
		"processes": func(i int) []Body { return []Body{registration(rowID(i), registry.FencingOptional)} },
		"events": func(i int) []Body {
			if i == 0 {
				return []Body{registration("p", registry.FencingOptional)}
			}
			return []Body{note("p", `{}`, ""), note("p", `{"n":1}`, "")}
		},
		"replay keys": func(i int) []Body {
			return []Body{registration(rowID(i), registry.FencingOptional), note(rowID(i), `{}`, "key")}
		},
		"large payloads": func(i int) []Body {
			return []Body{registration(rowID(i), registry.FencingOptional), note(rowID(i), `"`+strings.Repeat("x", 5000)+`"`, "")}
		},
		"grants": func(i int) []Body {
			if i == 0 {
				return []Body{registration("p", registry.FencingOptional)}
			}
			return []Body{NewGrantHandle(registry.SessionScope{SessionID: fmt.Sprint(i)}, "p", registry.ProcessHandleDescriptor{})}
		},
		"schedules": func(i int) []Body {
			spec := &registry.ScheduleSpec{Jobs: []registry.ScheduledJob{{Times: "0 3 * * *", Registration: registration("s", registry.FencingOptional).Registration}}}
			return []Body{&ChangeSchedule{Row: Schedule{Key: registry.ScheduleKey{Name: rowID(i)}, Declared: spec, Texts: make([]uint64, 32)}}}
		},
		"children": func(i int) []Body {
			if i == 0 {
				return []Body{&RaiseFormat{Format: 3}, registration("p", registry.FencingOptional)}
			}
			return []Body{child(rowID(i), "p")}
		},
		"waits for children": func(i int) []Body {
			if i == 0 {
				return []Body{&RaiseFormat{Format: 3}}
			}
			id, awaited := rowID(i), []string{"c" + rowID(i)}
			for k := range 100 {
				awaited = append(awaited, "deleted-"+rowID(k)[2:])
			}
			return []Body{work(id, "job", registry.Rerunnable), child(awaited[0], id), claim(id, 1000, "t"), waitForAll(id, awaited...)}
		},
		"sessions": func(i int) []Body { return []Body{&OpenSession{ID: SessionID{byte(i >> 8), byte(i)}}} },
	} {
		t.Run(name, func(t *testing.T) {
			before := liveBytes()
			r := newRig(t)
			for i := range rows {
				entry := Entry{Term: 1, StampMs: r.stamp}
				for _, body := range bodies(i) {
					entry.Commands = append(entry.Commands, Command{Body: body})
				}
				data, err := EncodeEntry(entry)
				if err != nil {
					t.Fatal(err)
				}
				r.index++
				if result, err := r.m.Apply(r.index, 1, data); err != nil || result.Refused || result.Results[0].Refusal != nil {
					t.Fatalf("%+v (%v)", result, err)
				}
			}
			used, counted := liveBytes()-before, 0
			r.m.Read(func(v View) { counted = int(v.Bytes()) })
			t.Logf("counted %d KB, used %d KB", counted>>10, used>>10)
			if counted < used*8/10 || counted > used*5/2 {
				t.Error("that is far apart")
			}
			restored(t, write(t, r.m.Snapshot()))
		})
	}
}

func TestWhatMakesTheStateGrow(t *testing.T) {
	r := newSessionRig(t)
	r.must(note("p", `{}`, "key"))
	scope := registry.SessionScope{SessionID: "s"}
	r.must(NewGrantHandle(scope, "p", registry.ProcessHandleDescriptor{}))
	r.done(r.command(in(1, 1, note("p", `{}`, ""))))
	ending := note("p", `{}`, "end")
	ending.Terminal = &registry.EventTerminal{State: registry.StateCompleted}
	refused := note("p", `{}`, "")
	refused.Refusal = &registry.Error{Code: registry.CodePayloadRejected}
	batch := func(bodies ...Body) Command {
		var commands []Command
		for _, body := range bodies {
			commands = append(commands, Command{Body: body})
		}
		return Command{Body: batchOf(commands...)}
	}
	for _, c := range []struct {
		name    string
		command Command
		grows   bool
	}{
		{"a registration", Command{Body: registration("q", registry.FencingOptional)}, true},
		{"the same one again", Command{Body: registration("p", registry.FencingOptional)}, false},
		{"an event", Command{Body: note("p", `{}`, "")}, true},
		{"an event with a new key", Command{Body: note("p", `{}`, "other")}, true},
		{"the same event again", Command{Body: note("p", `{}`, "key")}, false},
		{"an event that ends the process", Command{Body: ending}, false},
		{"an event that is refused", Command{Body: refused}, false},
		{"a grant", Command{Body: NewGrantHandle(scope, "q", registry.ProcessHandleDescriptor{})}, true},
		{"the same grant again", Command{Body: NewGrantHandle(scope, "p", registry.ProcessHandleDescriptor{})}, false},
		{"a write of a session", in(2, 1, note("p", `{}`, "")), true},
		{"the same write again", in(1, 1, note("p", `{}`, "")), false},
		{"a schedule", Command{Body: fullSchedule()}, true},
		{"a job of a schedule", Command{Body: &ChangeSchedule{Row: Schedule{Version: 1}, Jobs: fullSchedule().Jobs}}, true},
		{"a change of a schedule", Command{Body: &ChangeSchedule{Row: Schedule{Version: 1}}}, false},
		{"a batch with an event", batch(&AckWake{ProcessID: "p", Sequence: 1}, note("p", `{}`, "")), true},
		{"a batch without", batch(&AckWake{ProcessID: "p", Sequence: 1}), false},
		{"a session", Command{Body: &OpenSession{}}, false},
		{"a deletion", Command{Body: &PruneTerminalProcesses{}}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			r.m.Read(func(v View) { want(t, "grows", v.Grows(&c.command), c.grows) })
		})
	}
}
