package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

// nextFormat is that of a later version of this program.
const nextFormat = NewestFormat + 1

// later makes a kind, a word or a field ("Struct.Field") one of the next format, for
// the time of a test.
func later(t *testing.T, what any) {
	switch what := what.(type) {
	case Kind:
		known := kinds[what]
		t.Cleanup(func() { kinds[what] = known })
		changed := known
		changed.format = nextFormat
		kinds[what] = changed
	case registry.Word:
		laterWords[what] = nextFormat
		t.Cleanup(func() { delete(laterWords, what); storedFields.Clear() })
		storedFields.Clear()
	default:
		storedFields.Range(func(_, fields any) bool {
			for i, f := range fields.([]storedField) {
				if f.name == what {
					fields.([]storedField)[i].format = nextFormat
				}
			}
			return true
		})
		t.Cleanup(storedFields.Clear)
	}
}

// broughtBy returns a body with all its fields for each kind that a format brought, or gave
// a field. Later formats change nothing of it.
func broughtBy(format uint32) (bodies []Body) {
	for _, kind := range slices.Sorted(maps.Keys(kinds)) {
		if kinds[kind].format > format {
			continue
		}
		body := kinds[kind].body()
		fillFormat(reflect.ValueOf(body).Elem(), format, 0)
		if c, ok := body.(*ContinueProcesses); ok { // no entry of format 1 has this refusal
			c.Refusal = &registry.Error{Code: registry.CodeBusy}
		}
		if c, ok := body.(*DeliverOutbox); ok {
			c.Rows[0].Refusal = &registry.Error{Code: registry.CodeNotFound, Fields: registry.Fields{MergedInto: "new"}}
			followFirstRow(c)
		}
		if c, ok := body.(*SignalOrRegister); ok {
			c.makeValid()
		}
		if _, needed, err := appendCommand(nil, Command{Body: body}); err == nil && needed.format == format {
			bodies = append(bodies, body)
		}
	}
	return bodies
}

// followFirstRow makes a filled delivery valid: its rows follow a new first one.
func followFirstRow(c *DeliverOutbox) {
	for i := range c.Rows {
		c.Rows[i].After = []uint64{0}
	}
	c.Rows = slices.Insert(c.Rows, 0, OutboxRow{Signal: note("p", "1", "")})
}

// fillFormat sets all fields that a format has. Refusals stay empty: what is refused
// changes nothing.
func fillFormat(v reflect.Value, format uint32, depth int) {
	switch v.Kind() {
	case reflect.Struct:
		for _, f := range fieldsOf(v.Type()) {
			if f.format <= format {
				fillFormat(f.of(v), format, depth+1)
			}
		}
	case reflect.Pointer:
		if depth < 12 && v.Type() != reflect.TypeFor[*registry.Error]() {
			v.Set(reflect.New(v.Type().Elem()))
			fillFormat(v.Elem(), format, depth+1)
		}
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			v.SetBytes([]byte(`{}`))
		} else if depth < 12 { // selectors have selectors
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
			fillFormat(v.Index(0), format, depth+1)
		}
	case reflect.Array:
		for i := range v.Len() {
			v.Index(i).SetUint(7)
		}
	case reflect.String:
		v.SetString("new")
	case reflect.Bool:
		v.SetBool(true)
	default:
		v.SetUint(1)
		if wordsOf(v.Type()) == nil {
			v.SetUint(1 << (v.Type().Bits() - 8)) // too great for a smaller type
		}
	}
}

// raise raises the format, also to one that only a later version has.
func (r *rig) raise(to uint32) {
	c := &RaiseFormat{Format: to, Version: "v9.0.0"}
	c.apply(r.m.state, Command{Body: c})
}

// TestWhatALaterFormatBroughtWaitsUntilItIsRaised: an older member would stop at
// it.
func TestWhatALaterFormatBroughtWaitsUntilItIsRaised(t *testing.T) {
	plain := Command{Body: release("p", "t")}
	full := func() Body { return &RegisterProcess{Registration: fullRegistration()} }
	for name, c := range map[string]struct {
		what any
		body func() Body
	}{
		"kind 33":                  {KindAckWake, func() Body { return &AckWake{ProcessID: "p"} }},
		"kind 69":                  {KindReleaseForRetry, func() Body { return batchOf(plain, Command{Body: &ReleaseForRetry{ProcessID: "p"}}, plain) }},
		"dead":                     {registry.VerdictDead, func() Body { return &ReclaimProcessLease{Verdict: registry.VerdictDead} }},
		"template":                 {registry.SelectTemplate, full},
		"AckWake.Sequence":         {"AckWake.Sequence", func() Body { return &AckWake{Sequence: 1} }},
		"SessionScope.SessionID":   {"SessionScope.SessionID", func() Body { return targeting("p", "s", "") }},
		"ProcessIdentity.Label":    {"ProcessIdentity.Label", full},
		"TemplateField.Name":       {"TemplateField.Name", full},
		"MaterialisedWake.Input":   {"MaterialisedWake.Input", func() Body { return batchOf(plain, Command{Body: waking("p", "1", "")}) }},
		"TransferHandleGrants.To":  {"TransferHandleGrants.To", func() Body { return &TransferHandleGrants{To: scope("s", "")} }},
		"ClaimNextLease.Kinds":     {"ClaimNextLease.Kinds", func() Body { return &ClaimNextLease{Kinds: []string{"email"}} }},
		"LeaseOwnerLiveness.PID":   {"LeaseOwnerLiveness.PID", func() Body { return &ClaimNextLease{Owner: neighbour("w", 1)} }},
		"ProcessAwaitOutput.Class": {"ProcessAwaitOutput.Class", func() Body { return completion("p", fullOutput()) }},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			if _, err := r.m.Encode(Command{Body: c.body()}); err != nil {
				t.Fatalf("in format 1: %v", err)
			}
			later(t, c.what)
			r.raise(NewestFormat)
			_, err := r.m.Encode(Command{Body: c.body()})
			var refusal *registry.Error
			if !errors.As(err, &refusal) || refusal.Code != registry.CodeUnsupported || refusal.Fields.Field != name ||
				!strings.HasPrefix(refusal.Message, fmt.Sprintf("%s needs format %d, and this cluster still has format %d", name, nextFormat, NewestFormat)) {
				t.Errorf("before the next format: %v", err)
			}
			if _, err := r.m.Encode(plain); err != nil {
				t.Errorf("what has none of it: %v", err)
			}
			r.raise(nextFormat)
			if _, err := r.m.Encode(Command{Body: c.body()}); err != nil {
				t.Errorf("in the next format: %v", err)
			}
		})
	}
}

// TestWhatTheTagOfAFieldSaysOfItsFormat: a field without a format is of the first,
// and one that is empty needs none.
func TestWhatTheTagOfAFieldSaysOfItsFormat(t *testing.T) {
	type grown struct {
		Old   string `codec:"1,omitempty"`
		New   string `codec:"2,omitempty,format=2"`
		Newer string `codec:"3,omitempty,format=3"`
	}
	for value, needed := range map[grown]need{
		{Old: "x"}:                       {},
		{Old: "x", New: "x"}:             {2, "grown.New"},
		{Newer: "x"}:                     {3, "grown.Newer"},
		{Old: "x", New: "x", Newer: "x"}: {3, "grown.Newer"},
	} {
		var e encoder
		e.value(reflect.ValueOf(value))
		want(t, fmt.Sprintf("format that %+v needs", value), e.need, needed)
	}
}

// TestANewerFormatIsRefusedWithItsVersion: whoever starts an old program on it
// learns which one to run.
func TestANewerFormatIsRefusedWithItsVersion(t *testing.T) {
	r := newRig(t)
	hash := r.hash()
	entry := rawEntry(KindRaiseFormat, 0, string(appendMsgpack(nil, &RaiseFormat{Format: nextFormat, Version: "v9.0.0"})))
	_, applied := r.m.Apply(99, 1, entry)
	other := newRig(t)
	other.raise(nextFormat)
	var file bytes.Buffer
	if err := other.m.Snapshot().Write(&file); err != nil {
		t.Fatal(err)
	}
	for name, err := range map[string]error{
		"an entry that raises it":   applied,
		"a snapshot to verify":      VerifySnapshot(bytes.NewReader(file.Bytes())),
		"a snapshot to restore":     r.m.Restore(bytes.NewReader(file.Bytes())),
		"a snapshot with old bytes": r.m.Restore(bytes.NewReader(patch(file.Bytes(), 9, 1))),
	} {
		var newer *FormatError
		if !errors.As(err, &newer) || *newer != (FormatError{Format: nextFormat, Version: "v9.0.0"}) || !strings.Contains(err.Error(), "run version v9.0.0 or a later one") {
			t.Errorf("%s: %v", name, err)
		}
	}
	want(t, "hash", r.hash(), hash)
}

func TestAFormatIsNeverLowered(t *testing.T) {
	r := newRig(t)
	r.must(&RaiseFormat{Format: 1, Version: "v1"})
	r.must(&RaiseFormat{})
	want(t, "format", r.position().Format, firstFormat)
	r.raise(nextFormat)
	r.m.state.apply(Command{Body: &RaiseFormat{Format: 1, Version: "v1"}})
	want(t, "version", r.position().FormatVersion, "v9.0.0")
}

// TestFormatNumbersNeverChange repeats what no golden file has in it.
func TestFormatNumbersNeverChange(t *testing.T) {
	lists := []byte{listProcesses, listEvents, listRecentEvents, listWakeEvents, listHandleGrants, listLiveHandleGrants, listProcessGrants}
	want(t, "lists of page tokens", string(lists), "\x01\x02\x03\x04\x05\x06\x07")
	// These bound what one entry does, so replicas must agree on them.
	want(t, "lease time of one entry", maxLeaseAdvanceMs, 2000)
	want(t, "sessions ended by one entry", maxSessionsEnded, 64)
	want(t, "processes made ready by one entry", maxDueSteps, 4096)
	want(t, "lines reviewed by one entry", maxReviewed, 4096)
	want(t, "first hold of a permit", firstHoldMs, 5000)
	want(t, "doublings of a hold", maxLapses, 6)
	want(t, "moves of a starving waiter", starvingMoves, 3)
	want(t, "parts of a window", windowParts, 64)
	want(t, "processes pruned by one entry", maxPrunedProcesses, 1000)
	want(t, "events pruned by one entry", maxPrunedEvents, 20_000)
	want(t, "bytes handed out by one entry", maxClaimedBytes, 1<<20)
	want(t, "hint of an overload", overloadedRetryMs, 1000)
}
