package check

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// jsonText returns the JSON encoding of v, which is identical for equal values.
func jsonText(v any) string {
	text, err := json.Marshal(v)
	if err != nil {
		return fmt.Sprintf("%v (%v)", v, err)
	}
	return string(text)
}

// unlike is the first difference between a response and the model's. It is formatted lazily,
// because most differences are found in worlds that are then discarded.
type unlike struct {
	what      string
	got, want any
}

// String shows the cluster's response and the model's.
func (u *unlike) String() string {
	if u.got == nil && u.want == nil {
		return u.what
	}
	return fmt.Sprintf("%s %s\nthe model expects %s", u.what, jsonText(u.got), jsonText(u.want))
}

// differs is like [difference], but allows for a write that its client retried. The response to a
// retry has the revision at which the write was first applied, but its records are read again and
// may be newer (spec A9).
func differs(o *history.Op, want model.Answer) *unlike {
	got := o.Answer
	if readAgain(o) && want.Record != nil {
		if !sameLife(got.Record, want.Record) {
			return &unlike{"the retry returned the record", got.Record, want.Record}
		}
		got.Record = want.Record
	}
	got.Claims = slices.Clone(got.Claims)
	for i := range got.Claims[:min(len(got.Claims), len(want.Claims))] {
		if record := got.Claims[i].Record; record.Revision > o.Info.Revision && sameLife(&record, &want.Claims[i].Record) {
			got.Claims[i].Record = want.Claims[i].Record
		}
		// A retry after an append reports no empty log.
		got.Claims[i].EmptyLog = got.Claims[i].EmptyLog || want.Claims[i].EmptyLog
	}
	return difference(got, want)
}

func sameLife(a, b *registry.ProcessRecord) bool {
	return a.ID == b.ID && a.Life == b.Life && a.RegistrationHash == b.RegistrationHash
}

// readAgain reports whether a write returned a record newer than the write, as a retry may.
func readAgain(o *history.Op) bool {
	r := o.Answer.Record
	return r != nil && !history.IsRead(o.Call) && r.Revision > o.Info.Revision
}

// unseen lists the fields of the model's responses that a successful call does not return.
var unseen = []string{"Code", "Fields", "Again", "Revision", "Life"}

// difference returns the first difference between two responses, or nil. For an error, it compares
// only the fields that the model sets.
func difference(got, want model.Answer) *unlike {
	if got.Code != want.Code {
		return &unlike{what: fmt.Sprintf("returned %s, but the model expects %s", codeName(got), codeName(want))}
	}
	if want.Code != 0 {
		return fieldsDifference(got, want)
	}
	g, w := reflect.ValueOf(got), reflect.ValueOf(want)
	for i := range w.NumField() {
		name := w.Type().Field(i).Name
		if slices.Contains(unseen, name) || (isEmpty(g.Field(i)) && isEmpty(w.Field(i))) {
			continue
		}
		if gotValue, wantValue := g.Field(i).Interface(), w.Field(i).Interface(); !alike(gotValue, wantValue) {
			return &unlike{"returned the " + strings.ToLower(name), gotValue, wantValue}
		}
	}
	return nil
}

// alike reports whether two values are equivalent. Values that differ in memory may have the same
// JSON, which omits empty fields. Encoding is slow, so cheap comparisons come first.
func alike(got, want any) bool {
	switch w := want.(type) {
	case *registry.ProcessLease:
		if g := got.(*registry.ProcessLease); g == nil || w == nil || g.FencingToken != w.FencingToken || g.ExpiresAtMs != w.ExpiresAtMs {
			return g == w
		}
	case *registry.ProcessRecord:
		if g := got.(*registry.ProcessRecord); g == nil || w == nil || plainlyDiffer(g, w) {
			return g == w
		}
	case []registry.ProcessRecord:
		g := got.([]registry.ProcessRecord)
		if len(g) != len(w) {
			return false
		}
		for i := range w {
			if plainlyDiffer(&g[i], &w[i]) {
				return false
			}
		}
	case []registry.ProcessEvent:
		if g := got.([]registry.ProcessEvent); len(g) != len(w) {
			return false
		}
	}
	got, want = withoutRuns(got), withoutRuns(want)
	return reflect.DeepEqual(got, want) || jsonText(got) == jsonText(want)
}

// withoutRuns clears two fields of records: Runs, which changes without a revision, and EndedAtMs,
// which is checked through the terminal event.
func withoutRuns(value any) any {
	without := func(r registry.ProcessRecord) registry.ProcessRecord {
		r.Runs, r.EndedAtMs = registry.ProcessRuns{}, 0
		return r
	}
	switch v := value.(type) {
	case *registry.ProcessRecord:
		record := without(*v)
		return &record
	case []registry.ProcessRecord:
		v = slices.Clone(v)
		for i := range v {
			v[i] = without(v[i])
		}
		return v
	case []registry.ClaimedProcess:
		v = slices.Clone(v)
		for i := range v {
			v[i].Record = without(v[i].Record)
		}
		return v
	case []registry.ProcessHandleGrantEntry:
		v = slices.Clone(v)
		for i := range v {
			v[i].Record = without(v[i].Record)
		}
		return v
	}
	return value
}

func plainlyDiffer(a, b *registry.ProcessRecord) bool {
	return a.ID != b.ID || a.Revision != b.Revision || a.Life != b.Life || a.UpdatedAtMs != b.UpdatedAtMs || a.Status.State != b.Status.State
}

// isEmpty reports whether v is a zero value or an empty slice.
func isEmpty(v reflect.Value) bool {
	return v.IsZero() || (v.Kind() == reflect.Slice && v.Len() == 0)
}

func codeName(a model.Answer) string {
	if a.Code == 0 {
		return "success"
	}
	return a.Code.String()
}

func fieldsDifference(got, want model.Answer) *unlike {
	g, w := reflect.ValueOf(got.Fields), reflect.ValueOf(want.Fields)
	for i := range w.NumField() {
		if w.Field(i).IsZero() {
			continue
		}
		if gotValue, wantValue := g.Field(i).Interface(), w.Field(i).Interface(); !reflect.DeepEqual(gotValue, wantValue) {
			return &unlike{fmt.Sprintf("rejected with %s and %s", got.Code, w.Type().Field(i).Name), gotValue, wantValue}
		}
	}
	return nil
}

// asked returns a known operation's call for the model, with the lease tokens that the cluster
// generated for it.
func asked(o *history.Op) model.Op {
	l := o.Answer.Lease
	switch call := o.Call.(type) {
	case model.ClaimNext:
		// If the model grants more leases than the cluster did, the responses will differ.
		call.Tokens = slices.Repeat([]string{unknownToken}, call.Limit)
		for i := range o.Answer.Claims[:min(call.Limit, len(o.Answer.Claims))] {
			call.Tokens[i] = o.Answer.Claims[i].Lease.LeaseToken
		}
		return call
	case model.ClaimProcessLease:
		if l != nil {
			call.Token = l.LeaseToken
		}
		return call
	case model.ReclaimProcessLease:
		if l != nil {
			call.Token = l.LeaseToken
		}
		return call
	}
	return o.Call
}
