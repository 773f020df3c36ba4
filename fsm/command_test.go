package fsm

import (
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/wire/wiretest"
)

// listOfStored is the golden file that lists what a format brought.
const listOfStored = "stored.txt"

// storedRows are the rows of a snapshot.
var storedRows = []any{Position{}, member{}, processFrame{}, event{}, grant{}, sessionFrame{}, keptAnswer{}, answer{}, token{}, TakeoverRow{}}

// rowsOfFormat2 are the further rows that no command has.
var rowsOfFormat2 = []any{limitRow{}, window{}, turnRow{}, prunedLease{}, lineID{}, Bulk{}}

var rowsOfFormat3 = []any{stream{}, Value{}}

var rowsOfFormat4 = []any{reliance{}, budget{}, permit{}, opening{}, outbox{}}

// stored has the first format that writes each kind, field and word. They are given
// by name and number.
func stored() map[string]uint32 {
	formats := map[string]uint32{}
	note := func(format uint32, what ...any) {
		if line := fmt.Sprintln(what...); formats[line] == 0 || format < formats[line] {
			formats[line] = format
		}
	}
	seen := map[reflect.Type]uint32{}
	var walk func(t reflect.Type, format uint32)
	walk = func(t reflect.Type, format uint32) {
		for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
			t = t.Elem()
		}
		if known := seen[t]; known > 0 && known <= format {
			return
		}
		seen[t] = format
		for number, since := range wordsOf(t) {
			word := reflect.New(t).Elem()
			word.SetUint(uint64(number))
			if number > 0 {
				note(max(format, since), t.Name(), number, word)
			}
		}
		if t.Kind() == reflect.Struct {
			for _, f := range fieldsOf(t) {
				since := max(format, f.format)
				note(since, f.name, f.key[1:])
				walk(t.FieldByIndex(f.index).Type, since)
			}
		}
	}
	for kind, known := range kinds {
		body, since := reflect.TypeOf(known.body()).Elem(), max(firstFormat, known.format)
		note(since, kind, body.Name())
		walk(body, since)
	}
	for _, row := range storedRows {
		walk(reflect.TypeOf(row), firstFormat)
	}
	for _, row := range rowsOfFormat2 {
		walk(reflect.TypeOf(row), 2)
	}
	for _, row := range rowsOfFormat3 {
		walk(reflect.TypeOf(row), 3)
	}
	for _, row := range rowsOfFormat4 {
		walk(reflect.TypeOf(row), 4)
	}
	return formats
}

// TestWhatAFormatStoresNeverChanges compares with a list for each format. What is
// new must not be in that of a released one: older members would stop at it.
func TestWhatAFormatStoresNeverChanges(t *testing.T) {
	made := map[uint32][]string{}
	for line, format := range stored() {
		if format > NewestFormat {
			t.Errorf("%q is of format %d, and nobody writes it before NewestFormat has grown to that", line, format)
		}
		made[format] = append(made[format], line)
	}
	for format := firstFormat; format <= NewestFormat; format++ {
		slices.Sort(made[format])
		want := slices.Collect(strings.Lines(golden(t, format, listOfStored, strings.Join(made[format], ""))))
		for _, line := range made[format] {
			if !slices.Contains(want, line) {
				t.Errorf("format %d did not have %q: give it the format that brings it, in its tag, in kinds or in laterWords; if that is this one, run with -update", format, line)
			}
		}
		for _, line := range want {
			if !slices.Contains(made[format], line) {
				t.Errorf("format %d has %q no more", format, line)
			}
		}
	}
}

func isStored(f reflect.StructField) bool {
	return (f.IsExported() || f.Anonymous) && f.Tag.Get("codec") != "-"
}

// walkStored visits every field that is written with values of a type, as
// "Struct.Field".
func walkStored(t reflect.Type, visit func(name string, f reflect.StructField)) {
	seen := map[reflect.Type]bool{}
	var walk func(t reflect.Type)
	walk = func(t reflect.Type) {
		for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
			t = t.Elem()
		}
		if t.Kind() != reflect.Struct || seen[t] {
			return
		}
		seen[t] = true
		for f := range t.Fields() {
			if isStored(f) {
				visit(t.Name()+"."+f.Name, f)
				walk(f.Type)
			}
		}
	}
	walk(t)
}

// rebuilt has the fields that are not written, and how they come back.
var rebuilt = map[string]string{
	"Batch.commands":            "decoded from the operations",
	"Batch.needed":              "known to who made the batch, for the log",
	"Batch.omittedBytes":        "known to who made the batch, for the quota",
	"Claim.Process":             "looked up by its life",
	"Error.Message":             "made anew by whoever answers",
	"Error.Unknown":             "an answer of apply is definite, but for lives that are gone",
	"Answered.Again":            "set when a kept answer is given again",
	"Result.LifeMismatch":       "never kept: the leader decides again",
	"Result.Process":            "looked up by the subject",
	"Result.Event":              "looked up by the subject",
	"ProcessEvent.ProcessID":    "that of the process frame before",
	"ProcessEvent.Sequence":     "its place",
	"ProcessRecord.Status":      "that of the event which ended the process",
	"ProcessRecord.EndedAtMs":   "that of the event which ended the process",
	"process.events":            "frames of their own",
	"process.acks":              "in the process frame",
	"process.terminal":          "in the process frame, as a sequence",
	"process.bytes":             "added up",
	"process.index":             "made from the events",
	"session.answers":           "frames of their own",
	"session.freezes":           "says who shares memory",
	"state.freezes":             "says who shares memory",
	"state.shared":              "saves copies",
	"state.lastShared":          "saves time",
	"state.scratch":             "saves memory",
	"state.milestones":          "of the entry that is being applied",
	"session.bytes":             "added up",
	"state.processes":           "frames of their own",
	"state.members":             "frames of their own",
	"state.grants":              "frames of their own",
	"state.sessions":            "frames of their own",
	"state.tokens":              "frames of their own",
	"state.takeovers":           "frames of their own",
	"state.retention":           "frames of their own",
	"state.schedules":           "frames of their own",
	"Position.Word":             "that of the last takeover",
	"ScheduleRun.State":         "that of the process",
	"state.lines":               "frames of their own, and a tree that is made from the processes",
	"ProcessRecord.HeldBackBy":  "follows from the limits",
	"ProcessRecord.Descendants": "counted from the processes",
	"ProcessRecord.SerialWait":  "follows from the index of keys",
	"ProcessRecord.Suspect":     "follows from the lost leases",
	"ProcessRecord.View":        "derived for a read",
	"ProcessRecord.Merged":      "counted from the merged IDs",
	"ProcessRecord.Budgets":     "follows from the budgets",
	"ProcessRecord.StepWaits":   "follows from the permits",
	"ScheduleSpec.IfMatch":      "compared by the leader",
	"Limit.KeepRunning":         "a field of SetLimit",
	"Limit.KeepRate":            "a field of SetLimit",
	"Limit.KeepOtherUnits":      "a field of SetLimit",
	"Result.Permits":            "never kept: the request has no session",
	"Result.Outbox":             "never kept: the request has no session",
	"state.outboxes":            "frames of their own",
	"state.budgets":             "frames of their own",
	"state.permitEvents":        "empty between two commands",
	"state.charges":             "empty between two entries",
	"state.keyed":               "made from the processes",
	"state.questions":           "made from the events",
	"state.merges":              "frames of their own",
	"state.signalIDs":           "frames of their own",
	"state.revocations":         "frames of their own",
	"state.reliances":           "frames of their own",
	"state.streams":             "frames of their own",
	"state.values":              "frames of their own",
	"state.archive":             "frames of their own",
	"event.logShareBytes":       "added up",
	"stream.marksSize":          "added up",
	"process.largeEvents":       "follows from the events",
	"process.asked":             "follows from the events",
	"ProcessRecord.LargeResult": "that of the event which ended the process",
	"state.handlers":            "made from the processes",
	"state.trees":               "made from the processes",
	"state.bulks":               "frames of their own",
	"state.scratchRegistration": "a buffer",
	"state.bytes":               "added up",
	"state.running":             "made from the processes",
	"state.ended":               "made from the processes",
	"state.wakeTargets":         "made from the processes",
	"state.queue":               "made from the processes",
	"state.locks":               "made from the processes",
	"state.holderChanges":       "empty between two entries",
	"state.undo":                "empty between two entries",
	"state.changes":             "empty between two entries",
}

// storedOptions are what may follow the number in a tag. What a later format brought
// must be left out while it is empty, or nothing could be written in the older one.
var storedOptions = regexp.MustCompile(`^(omitempty(,format=[0-9]+)?)?$`)

// TestEveryFieldIsStoredUnderANumberOfItsOwn looks at all that is written to log
// and snapshots, and at what is not.
func TestEveryFieldIsStoredUnderANumberOfItsOwn(t *testing.T) {
	left := maps.Clone(rebuilt)
	seen := map[reflect.Type]bool{}
	var check func(reflect.Type)
	// numbers of a struct are shared with what is embedded in it without one.
	var numbers func(t reflect.Type, taken map[int]string)
	numbers = func(of reflect.Type, taken map[int]string) {
		for f := range of.Fields() {
			name := of.Name() + "." + f.Name
			tag, options, _ := strings.Cut(f.Tag.Get("codec"), ",")
			number, err := strconv.Atoi(tag)
			if rebuilt[name] != "" {
				delete(left, name)
				continue
			}
			if f.Anonymous && tag == "" {
				numbers(f.Type, taken)
				continue
			}
			switch {
			case !isStored(f) || err != nil || number < 1 || tag != strconv.Itoa(number):
				t.Errorf("%s is not stored under a number: give it the next free one, or say in rebuilt how it comes back", name)
			case taken[number] != "":
				t.Errorf("%s has the number %d of %s", name, number, taken[number])
			case !storedOptions.MatchString(options):
				t.Errorf("%s has the options %q: only omitempty may follow a number, and then format=N", name, options)
			}
			if kind := f.Type.Kind(); (kind == reflect.Pointer || kind == reflect.Slice) && f.Type.Elem().Implements(reflect.TypeFor[registry.Word]()) {
				t.Errorf("%s has words inside, which nothing checks: give them a struct", name)
			}
			taken[number] = name
			check(f.Type)
		}
	}
	check = func(t reflect.Type) {
		for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
			t = t.Elem()
		}
		if t.Kind() == reflect.Struct && !seen[t] {
			seen[t] = true
			numbers(t, map[int]string{})
		}
	}
	for _, known := range kinds {
		check(reflect.TypeOf(known.body()))
	}
	for _, row := range slices.Concat(storedRows, rowsOfFormat2, rowsOfFormat3, rowsOfFormat4, []any{state{}}) {
		check(reflect.TypeOf(row))
	}
	maps.DeleteFunc(left, func(name, _ string) bool { return strings.HasPrefix(name, "process.") }) // see TestEveryFieldOfARowComesBackFromASnapshot
	for name := range left {
		t.Errorf("there is no %s any more", name)
	}
}

// fill sets every field that is stored, each differently as far as its type
// allows.
func fill(v any) {
	next := uint64(2)
	wiretest.Filler{
		Absent: func() bool { return false },
		// These numbers never give an empty JSON text, which is stored as none.
		Next:   func() uint64 { next += 4; return next },
		Stored: true,
	}.Fill(reflect.ValueOf(v).Elem())
	forget(reflect.ValueOf(v))
}

// forget empties the fields that are not written.
func forget(v reflect.Value) {
	switch {
	case v.Kind() == reflect.Pointer && !v.IsNil():
		forget(v.Elem())
	case v.Kind() == reflect.Slice:
		for i := range v.Len() {
			forget(v.Index(i))
		}
	case v.Kind() == reflect.Struct:
		for f, field := range v.Fields() {
			if field.CanSet() && rebuilt[v.Type().Name()+"."+f.Name] != "" {
				field.SetZero()
			} else if field.CanSet() {
				forget(field)
			}
		}
	}
}

// difference returns the path to the first place where two values differ.
func difference(a, b reflect.Value) string {
	if reflect.DeepEqual(a.Interface(), b.Interface()) {
		return ""
	}
	switch {
	case (a.Kind() == reflect.Pointer || a.Kind() == reflect.Interface) && !a.IsNil() && !b.IsNil():
		return difference(a.Elem(), b.Elem())
	case a.Kind() == reflect.Slice && a.Len() == b.Len() && a.Type().Elem().Kind() != reflect.Uint8:
		for i := range a.Len() {
			if d := difference(a.Index(i), b.Index(i)); d != "" {
				return fmt.Sprintf("[%d]%s", i, d)
			}
		}
	case a.Kind() == reflect.Struct:
		for i := range a.NumField() {
			if f := a.Type().Field(i); f.IsExported() || f.Anonymous {
				if d := difference(a.Field(i), b.Field(i)); d != "" {
					return "." + f.Name + d
				}
			}
		}
	}
	return fmt.Sprintf(" is %+v, was %+v", b, a)
}

// TestEveryFieldOfACommandComesBack sends every body through the log, and all
// that a batch may have through one.
func TestEveryFieldOfACommandComesBack(t *testing.T) {
	var operations []Command
	for _, kind := range slices.Sorted(maps.Keys(kinds)) {
		body := kinds[kind].body()
		switch b := body.(type) {
		case *Batch:
			batch, err := NewBatch(operations)
			if err != nil {
				t.Fatal(err)
			}
			batch.needed, body = need{}, batch // which is not written
		case *RaiseFormat:
			*b = RaiseFormat{Format: NewestFormat, Version: "v1"}
		case *AppendEvent:
			fill(b)
			b.Refusal.Code = registry.CodePayloadRejected
		case *CancelChildren:
			fill(b)
			for i := range b.Requests {
				b.Requests[i].Refusal = nil
			}
		case *UpdateProcess:
			fill(b)
			b.Refusal.Code = registry.CodeAlreadyExists
		case *ContinueProcesses:
			fill(b)
			b.Refusal.Code = registry.CodeBusy
		case *DeliverOutbox:
			fill(b)
			followFirstRow(b)
		case *SignalOrRegister:
			fill(b)
			b.makeValid()
		default:
			fill(body)
		}
		c := Command{Session: new(SessionHeader), Life: new(uint64), Fence: new(registry.Fence), Body: body}
		fill(c.Session)
		fill(c.Life)
		fill(c.Fence)
		data, err := EncodeEntry(Entry{Commands: []Command{c}})
		if err != nil {
			t.Fatal(err)
		}
		entry, err := DecodeEntry(data)
		if err != nil {
			t.Fatal(err)
		}
		if d := difference(reflect.ValueOf(c), reflect.ValueOf(entry.Commands[0])); d != "" {
			t.Errorf("%T%s", body, d)
		}
		c.Session = nil
		if kinds[kind].batchable {
			operations = append(operations, c)
		}
	}
}
