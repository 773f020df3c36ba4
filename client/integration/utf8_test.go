package integration_test

import (
	"context"
	"fmt"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/registry/operation"
)

// calls are those whose texts a program can get wrong.
type calls interface {
	registry.Registry
	registry.Queue
	registry.Fences
	registry.Sessions
	registry.Tokens
}

const badText = "\xff"

// variants is how many kinds of input, output and cause fill has.
const variants = 4

// TestTextThatIsNotUTF8IsRefusedByName puts one such text after the other into the
// arguments of each method. The registry in memory and a cluster refuse it with the
// same code and name; a client may name a part of what the registry names.
func TestTextThatIsNotUTF8IsRefusedByName(t *testing.T) {
	t.Parallel()
	c, err := client.Dial(nodetest.Start(t, 1, nil).Addrs())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	withoutIndex := regexp.MustCompile(`\[\d+\]`)
	refusal := func(r calls, method string, ctx reflect.Value, args []reflect.Value) (field string) {
		answers := reflect.ValueOf(r).MethodByName(method).Call(append([]reflect.Value{ctx}, args...))
		err, _ := answers[len(answers)-1].Interface().(error)
		if registry.CodeOf(err) != registry.CodeInvalidArgument {
			t.Errorf("%T.%s returned %v", r, method, err)
			return ""
		}
		if field = registry.AsError(err).Fields.Field; field == "" || !strings.Contains(err.Error(), field) {
			t.Errorf("%T.%s names %q, and says %q", r, method, field, err)
		}
		return withoutIndex.ReplaceAllString(field, "")
	}
	tried, ctx, noContext := 0, reflect.ValueOf(t.Context()), reflect.Zero(reflect.TypeFor[context.Context]())
	for method := range reflect.TypeFor[calls]().Methods() {
		if method.Type.NumIn() > 0 {
			args, _ := arguments(method.Type, 0, -1)
			if here, there := refusal(memory.New(), method.Name, noContext, args), refusal(c, method.Name, noContext, args); here != "ctx" || there != "ctx" {
				t.Errorf("%s without a context: the registry in memory names %q, the client %q", method.Name, here, there)
			}
		}
		for variant := range variants {
			for i := 0; ; i++ {
				args, where := arguments(method.Type, variant, i)
				if where == "" {
					break
				}
				tried++
				here, there := refusal(memory.New(), method.Name, ctx, args), refusal(c, method.Name, ctx, args)
				if !strings.HasPrefix(there, here) || here == "" {
					t.Errorf("%s, %s: the registry in memory names %q, the client %q", method.Name, where, here, there)
				}
			}
		}
	}
	if tried < 300 {
		t.Errorf("only %d texts were tried", tried)
	}
}

// TestTextsOfTheClientAreRefusedByName is about calls that only the client has. What one
// is refused for ends no other.
func TestTextsOfTheClientAreRefusedByName(t *testing.T) {
	t.Parallel()
	c, err := client.Dial(nodetest.Start(t, 1, nil).Addrs())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ctx := t.Context()
	registration := reflect.New(reflect.TypeFor[registry.ProcessRegistration]()).Elem()
	fill(registration, 0)
	if _, err := c.RegisterProcess(ctx, registration.Interface().(registry.ProcessRegistration)); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() {
		_, err := c.AwaitTerminal(ctx, "p")
		ended <- err
	}()
	for _, test := range []struct {
		name string
		call func() error
	}{
		{"process_id", func() error { _, err := c.AwaitTerminal(ctx, badText); return err }},
		{"event_type", func() error { _, err := c.AwaitEvent(ctx, "p", badText, 0); return err }},
		{"cluster_id", func() error {
			_, err := c.WatchChanges(registry.ChangeCursor{ClusterID: badText}).Next(ctx)
			return err
		}},
		{"process_id", func() error { _, err := c.Claim(ctx, badText, client.LocalOwner("w"), time.Minute); return err }},
		{"owner_id", func() error { _, err := c.Claim(ctx, "p", client.LocalOwner(badText), time.Minute); return err }},
		{"process_id", func() error {
			_, err := c.Batch(ctx, []registry.Operation{operation.AckWake{ProcessID: badText}})
			return err
		}},
		{"id", func() error { return c.AddMember(ctx, badText, "127.0.0.1:1", false) }},
		{"id", func() error { return c.RemoveMember(ctx, badText, false) }},
		{"id", func() error { return c.TransferLeadership(ctx, badText) }},
		{"level", func() error { return c.SetLogLevel(ctx, badText, 1) }},
		{"file", func() error { _, err := c.Diagnose(ctx, badText, 1); return err }},
	} {
		if err := test.call(); registry.CodeOf(err) != registry.CodeInvalidArgument || !strings.Contains(err.Error(), test.name) {
			t.Errorf("%s: %v", test.name, err)
		}
	}
	if _, err := c.CompleteProcess(ctx, "p", registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(`1`)}, nil); err != nil {
		t.Fatal(err)
	}
	if err := <-ended; err != nil {
		t.Errorf("another watch ended with %v", err)
	}
}

// arguments are those of a method behind its context, all of them valid but the bad-th
// text. where says which that is, and is empty if there are fewer texts.
func arguments(method reflect.Type, variant, bad int) (args []reflect.Value, where string) {
	for i := range method.NumIn() {
		if method.In(i) == reflect.TypeFor[context.Context]() {
			continue
		}
		arg := reflect.New(method.In(i)).Elem()
		fill(arg, variant)
		texts(arg, fmt.Sprintf("argument %d", i), func(at string, text reflect.Value) {
			bad--
			if bad == -1 {
				where = at
				if text.Kind() == reflect.String {
					text.SetString(badText)
				} else {
					text.SetBytes([]byte(`"` + badText + `"`))
				}
			}
		})
		args = append(args, arg)
	}
	return args, where
}

// fill makes a valid value. A type with several kinds has a variant for each.
func fill(v reflect.Value, variant int) {
	text := func(s string) *string { return &s }
	scope := func() *registry.SessionScope { return &registry.SessionScope{SessionID: "s", AgentFrameID: "f"} }
	owner := registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "1", Liveness: registry.LeaseOwnerLiveness{
		Kind: registry.LivenessLocalProcess, HostID: "h", BootID: "b", PID: 1, ProcessStart: "1",
	}}
	lease := registry.ProcessLease{ProcessID: "p", Owner: owner, LeaseToken: "t", FencingToken: 1}
	labels := []registry.Label{{Key: "k", Value: "v"}}
	value := registry.JSON(`"x"`)
	types := []registry.ProcessEventType{{Name: "note", PayloadSchema: registry.JSON(`{}`), Semantics: registry.EventSemanticsSpec{
		Terminal: &registry.TerminalSpec{State: registry.StateFailed, AwaitOutput: &registry.Selector{Kind: registry.SelectPointer, Text: "/a"}},
		Wake: &registry.WakeSpec{
			When: &registry.Selector{Kind: registry.SelectPresent, Text: "/a"},
			Input: registry.Selector{Kind: registry.SelectTemplate, Text: "{a}", Fields: []registry.TemplateField{
				{Name: "a", Selector: registry.Selector{Kind: registry.SelectConst, Const: value}},
			}},
			DedupeKey: registry.DedupeKey{Kind: registry.DedupeConst, Const: "c"},
		},
	}}}
	causes := []registry.CausalRef{
		{Kind: registry.CausalEffect, SessionID: "s", TurnID: text("t"), EffectID: "e"}, {Kind: registry.CausalToolCall, SessionID: "s", CallID: "c"},
		{Kind: registry.CausalProcess, ProcessID: "q"}, {Kind: registry.CausalSessionNode, SessionID: "s", NodeID: "n"},
	}
	inputs := []registry.ProcessInput{
		{Kind: registry.InputExternal, Metadata: value}, {Kind: registry.InputToolCall, Call: value},
		{Kind: registry.InputEngine, Engine: "e", Payload: value}, {Kind: registry.InputSessionTurn, CreateRequest: value, TurnInput: value, OutputContract: value},
	}
	var envRef *string
	if kind := inputs[variant].Kind; kind == registry.InputToolCall || kind == registry.InputEngine {
		envRef = text("e")
	}
	outputs := []registry.ProcessAwaitOutput{
		{Kind: registry.OutputSuccess, Value: value}, {Kind: registry.OutputFailure, Class: registry.ClassExecution, Code: "c", Message: "m", Raw: value},
		{Kind: registry.OutputCancelled, Message: "m", Raw: value}, {Kind: registry.OutputAbandoned, Evidence: &registry.AbandonEvidence{Writer: registry.WriterSweep, Owner: &owner}},
	}
	for _, made := range []any{
		strings.Repeat("0", 32), 1, uint64(1), []string{"x"}, owner, lease, &registry.Fence{LeaseToken: "t"}, outputs[variant], *scope(),
		registry.ProcessRegistration{
			ID: "p", Input: inputs[variant], Disposition: registry.Rerunnable, Identity: registry.ProcessIdentity{Kind: "k", Label: text("l"), Definition: value}, EventTypes: types,
			Provenance: registry.Provenance{Originator: registry.Originator{Scope: scope()}, CausedBy: &causes[variant]}, EnvRef: envRef, WakeTarget: scope(),
			Policy: registry.ProcessPolicy{Labels: labels},
		},
		registry.ProcessExternalRef{Backend: "b", ID: "i", Metadata: value},
		registry.ProcessListFilter{Definition: value, Kind: "k", Labels: labels, IDPrefix: "p", Owner: "o", CausedBy: "c", Code: "f"},
		registry.PageRequest{Token: "t"}, registry.ProcessStarted{Owner: owner}, registry.AbandonRequest{RequestedBy: "me", Reason: text("r")},
		registry.WaitState{Kind: registry.WaitSignal, Name: "n", EventType: "e", Key: "k"},
		registry.ProcessEventAppendRequest{EventType: "note", Payload: value, Replay: &registry.Replay{Key: "k"}, WakeTargetScope: scope()},
		registry.ProcessHandleDescriptor{Kind: text("k"), Label: text("l")},
		registry.ProcessLeaseCompletion{ProcessID: "p", LeaseToken: "t"}, registry.VerdictDead,
		registry.ClaimNextRequest{Owner: owner, TTLMs: 1, Limit: 1, Kinds: []string{"k"}},
		registry.Retry{Failure: &registry.RunFailure{Code: "c", Message: "m"}}, registry.Parking{EventTypes: []string{"note"}, ProcessID: "q"},
		registry.ProcessUpdate{Policy: &registry.ProcessPolicy{Labels: labels}, EventTypes: types}, registry.SessionStamp{ID: "s", Sequence: 1},
		registry.TokenRequest{Name: "n", Role: registry.RoleSession, Kinds: []string{"k"}, Scope: scope(), TTLMs: 1},
	} {
		if reflect.TypeOf(made) == v.Type() {
			v.Set(reflect.ValueOf(made))
			return
		}
	}
	panic("fill has no " + v.Type().String())
}

// texts visits all texts and JSON values that are not empty.
func texts(v reflect.Value, at string, visit func(at string, text reflect.Value)) {
	switch {
	case v.IsZero():
	case v.Kind() == reflect.String || v.Type() == reflect.TypeFor[registry.JSON]():
		visit(at, v)
	case v.Kind() == reflect.Pointer:
		texts(v.Elem(), at, visit)
	case v.Kind() == reflect.Slice:
		for i := range v.Len() {
			texts(v.Index(i), at, visit)
		}
	case v.Kind() == reflect.Struct:
		for field, value := range v.Fields() {
			texts(value, at+"."+field.Name, visit)
		}
	}
}
