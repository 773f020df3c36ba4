package fsm

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	releases "github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/registry"
)

// releasedFormat is the newest format that a release has. The files of testdata/format-N
// never change for it and those before: the logs and snapshots of somebody's cluster
// have such bytes.
var releasedFormat = releases.Newest().Format

// update writes the files of formats that no release has yet.
var update = flag.Bool("update", false, "write the golden files of formats that were not released")

// golden returns the text of a file of testdata/format-N.
func golden(t testing.TB, format uint32, file, made string) string {
	t.Helper()
	path := filepath.Join("testdata", fmt.Sprintf("format-%d", format), file)
	if *update && format > releasedFormat {
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(made), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatalf("%v; if format %d was released, what is new needs a later one, else run with -update", err, format)
	}
	return string(text)
}

// goldenFile returns the bytes of a file that is in hex.
func goldenFile(t testing.TB, format uint32, name string, made []byte) []byte {
	t.Helper()
	var out strings.Builder
	for line := range slices.Chunk(made, 32) {
		out.WriteString(hex.EncodeToString(line) + "\n")
	}
	data, err := hex.DecodeString(strings.ReplaceAll(golden(t, format, name+".hex", out.String()), "\n", ""))
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return data
}

// formatOf is the format that an entry needs.
func formatOf(t testing.TB, e Entry) uint32 {
	format := firstFormat
	for _, c := range e.Commands {
		_, needed, err := appendCommand(nil, c)
		if err != nil {
			t.Fatal(err)
		}
		format = max(format, needed.format)
	}
	return format
}

// goldenEntries are log entries whose bytes never change. They have every kind,
// every field and every flag in them: those of format 1 are written here, and what
// later formats brought is added by itself.
func goldenEntries() map[string]Entry {
	life, none := uint64(0x1112131415161718), uint64(0)
	session := &SessionHeader{ID: SessionID{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16}, Sequence: 0x2122232425262728, Floor: 0x3132333435363738}
	fence := &registry.Fence{LeaseToken: "lease-token", FencingToken: 0x4142434445464748}
	worker := neighbour("w", 4_000_000_000)
	seen := registry.ProcessLease{ProcessID: "p", Owner: neighbour("o", 7), LeaseToken: "seen", FencingToken: 1 << 40, ClaimedAtMs: 1, ExpiresAtMs: 2}
	refused := note("p", `1`, "key")
	refused.TerminalType, refused.Refusal = true, fullRefusal()
	end := completion("p", fullOutput()).Ending
	entries := map[string]Entry{
		"entry-empty":   {},
		"entry-of-two":  {Commands: []Command{{Body: &Tick{}}, {Body: &Checkpoint{}}}},
		"header-full":   {Commands: []Command{{Session: session, Life: &life, Fence: fence, Body: &Tick{}}}},
		"header-caller": {Commands: []Command{{Caller: &Caller{Name: "token/w", TokenID: "0123456789abcdef"}, Body: &Tick{}}}},
		"header-life":   {Commands: []Command{{Life: &none, Body: &Tick{}}}},
	}
	for name, body := range map[string]Body{
		"takeover":                     &Takeover{Proposer: "n1", ClusterID: "cluster", Members: []Member{{"n1", "i1"}, {"n2", "i2"}}},
		"takeover-floor":               &Takeover{Proposer: "n1", Floor: 1 << 50},
		"tick":                         &Tick{},
		"checkpoint":                   &Checkpoint{},
		"record-member":                &RecordMember{Member: Member{"n3", "i3"}},
		"raise-format":                 &RaiseFormat{Format: 1, Version: "v1.2.3"},
		"mend-clock":                   &MendClock{ClockMs: 1 << 40},
		"register-process":             &RegisterProcess{Registration: fullRegistration(), Hash: hashOf("p")},
		"register-process-plain":       registration("p", registry.FencingOptional),
		"set-external-ref":             externalRef("p", registry.ProcessExternalRef{Backend: "b", ID: "x", Metadata: registry.JSON(`{"m": 1}`)}),
		"complete-process":             completion("p", fullOutput()),
		"record-first-started":         &RecordFirstStarted{ProcessID: "p", Started: registry.ProcessStarted{Owner: worker, StartedAtMs: 99}},
		"request-process-abandon":      &RequestProcessAbandon{ProcessID: "p", Request: registry.AbandonRequest{RequestedBy: "r", RequestedAtMs: 7, Reason: new("why")}, End: &end},
		"set-process-wait":             waitFor("p", "go"),
		"clear-process-wait":           &ClearProcessWait{ProcessID: "p"},
		"append-event":                 fullEvent(),
		"append-event-refused":         refused,
		"ack-wake":                     &AckWake{ProcessID: "p", Sequence: 1 << 40},
		"grant-handle":                 NewGrantHandle(scope("s", "f"), "p", registry.ProcessHandleDescriptor{Kind: new("job"), Label: new("")}),
		"revoke-handle":                &RevokeHandle{Scope: scope("s", "f"), ProcessID: "p"},
		"transfer-handle-grants":       &TransferHandleGrants{From: scope("s", "f"), To: scope("t", ""), ProcessIDs: []string{"q", "p"}},
		"delete-session-process-state": &DeleteSessionProcessState{SessionID: "s"},
		"claim-process-lease":          &ClaimProcessLease{ProcessID: "p", Owner: worker, TTLMs: 30_000, LeaseToken: "token"},
		"reclaim-process-lease":        &ReclaimProcessLease{ProcessID: "p", Owner: worker, TTLMs: 30_000, LeaseToken: "token", Observed: seen, Verdict: registry.VerdictDead},
		"renew-process-lease":          renewal(seen, 30_000),
		"complete-process-lease":       release("p", "token"),
		"claim-next-lease":             &ClaimNextLease{Owner: worker, TTLMs: 30_000, Kinds: []string{"email", "tool"}, LeaseTokens: []string{"one", "two"}},
		"release-for-retry":            &ReleaseForRetry{ProcessID: "p", LeaseToken: "token", NotBefore: registry.Moment{AfterMs: 0x0102030405}, Failure: &registry.RunFailure{Code: "c", Message: "m", AtMs: 9, Owner: &worker}},
		"park":                         &Park{ProcessID: "p", LeaseToken: "token", Parking: registry.Parking{EventTypes: []string{"go"}, AfterSequence: 3, Until: registry.Moment{AtMs: 5}, ProcessID: "q"}},
		"update-process":               &UpdateProcess{ProcessID: "p", Policy: fullPolicy(), NotBefore: &registry.Moment{AfterMs: 7}},
		"update-process-event-types":   &UpdateProcess{ProcessID: "p", EventTypes: []registry.ProcessEventType{{Name: "new", PayloadSchema: registry.JSON(`{}`)}}, Declared: 7},
		"update-process-refused":       &UpdateProcess{ProcessID: "p", Declared: 7, Refusal: &registry.Error{Code: registry.CodeAlreadyExists, Fields: registry.Fields{EventType: "new"}}},
		"end-exhausted":                &EndExhausted{Ends: []ExhaustedEnd{{ProcessID: "p", Ending: completion("p", success("1")).Ending, Revision: 3, Failures: 4}}},
		"prune-terminal-processes":     &PruneTerminalProcesses{CutoffMs: 1 << 63},
		"batch":                        batchOf(Command{Body: note("p", `{"n":1}`, "")}, Command{Fence: fence, Life: &life, Body: release("p", "token")}),
		"open-session":                 &OpenSession{ID: session.ID},
		"close-session":                &CloseSession{ID: session.ID},
		"settle-write":                 &SettleWrite{},
		"create-token":                 fullToken("secret"),
		"revoke-token":                 &RevokeToken{ID: "0123456789abcdef"},
	} {
		entries[name] = Entry{Commands: []Command{{Body: body}}}
	}
	entries["batch-with-template"] = Entry{Commands: []Command{{Body: batchWithTemplate()}}}
	for format := firstFormat + 1; format <= NewestFormat; format++ {
		for _, body := range broughtBy(format) {
			entries[fmt.Sprintf("%s-%d", reflect.TypeOf(body).Elem().Name(), format)] = Entry{Commands: []Command{{Body: body}}}
		}
	}
	for name, e := range entries {
		e.Term, e.StampMs = 0x0102030405060708, 1_700_000_000_123
		entries[name] = e
	}
	return entries
}

// fullEvent, fullOutput, fullRefusal and fullRegistration have all in them that
// there can be.
func fullEvent() *AppendEvent {
	body := ending("p", "gone", `{"text":"bye"}`, "key", fullOutput())
	body.Wake = &rules.MaterialisedWake{Input: "bye", DedupeKey: "dedupe", EventIdentity: true}
	end := completion("p", fullOutput()).Ending
	body.End = &end
	return body
}

func fullOutput() registry.ProcessAwaitOutput {
	worker := neighbour("w", 7)
	return registry.ProcessAwaitOutput{
		Kind: registry.OutputFailure, Value: registry.JSON(`1`), Class: registry.ClassTimeout, Code: "c", Message: "m", Raw: registry.JSON(`[1]`),
		Evidence: &registry.AbandonEvidence{Writer: registry.WriterSweep, Owner: &worker, EpochMs: 99}, Control: registry.JSON(`{"type":"finish","value":1}`),
	}
}

func fullRefusal() *registry.Error {
	fields := registry.Fields{
		Field: "payload", ProcessID: "p", SessionID: "s", EventType: "note", ReplayKey: "k", State: "failed", ExistingHash: "e", NewHash: "n",
		Existing: "{}", New: "[]", LeaderID: "n1", LeaderAddr: "a", OperationCode: "Fenced", Detail: "no good",
	}
	fields.Limit, fields.Value, fields.FencingToken, fields.RetryAfterMs, fields.Operation = new(uint64(1)), new(uint64(2)), new(uint64(0)), new(uint64(4)), new(uint64(5))
	return &registry.Error{Code: registry.CodePayloadRejected, Fields: fields}
}

func fullToken(secret string) *CreateToken {
	s := scope("s", "f")
	return NewCreateToken(secret, registry.Token{
		Name: "t", Role: registry.RoleSession, Kinds: []string{"email"}, Scope: &s, EndsAtMs: 1 << 40, MadeBy: "certificate/ann", MadeWith: "0123456789abcdef",
	}, 60_000)
}

func fullSchedule() *ChangeSchedule {
	spec := &registry.ScheduleSpec{
		Jobs: []registry.ScheduledJob{{Times: "0 3 * * *", Registration: fullRegistration()}}, Missed: new(uint64(0)), Overlap: registry.OverlapWait,
	}
	job := registration("nightly-20260131T030000Z", registry.FencingOptional)
	return &ChangeSchedule{ClockMs: 7, Jobs: []RegisterProcess{*job}, Row: Schedule{
		Key: registry.ScheduleKey{Name: "nightly", Kind: job.Registration.Identity.Kind}, Declared: spec, DeclaredBy: "w", TTLMs: 30_000, Texts: []uint64{1 << 63, TextOf(spec)}, Dropped: true,
		Set: spec, SetBy: registry.Author{Name: "ann@lap", Unverified: true}, Paused: &registry.Pause{By: registry.Author{Name: "ann"}, AtMs: 1 << 41, Reason: "month end"},
		NextMs: 1 << 41, Gaps: []Gap{{5, 6}}, Last: &registry.ScheduleRun{AtMs: 1 << 40, ProcessID: job.Registration.ID}, Problem: "too many", Version: 7,
	}}
}

func fullRegistration() registry.ProcessRegistration {
	pointer := registry.Selector{Kind: registry.SelectPointer, Text: "/text"}
	constant := registry.Selector{Kind: registry.SelectConst, Const: registry.JSON(`[1.0]`)}
	template := registry.Selector{Kind: registry.SelectTemplate, Text: "{a} {b}", Fields: []registry.TemplateField{{Name: "a", Selector: pointer}, {Name: "b", Selector: constant}}}
	return registry.ProcessRegistration{
		ID: "p", Disposition: registry.Rerunnable, EnvRef: new("env"), Fencing: registry.FencingRequired, WakeTarget: &registry.SessionScope{SessionID: "s"},
		Policy: *fullPolicy(), NotBefore: registry.Moment{AfterMs: 1 << 30},
		Input: registry.ProcessInput{
			Kind: registry.InputEngine, Call: registry.JSON(`1`), Engine: "engine", Payload: registry.JSON(`{"x": 1}`), CreateRequest: registry.JSON(`2`),
			TurnInput: registry.JSON(`3`), OutputContract: registry.JSON(`4`), Metadata: registry.JSON(`null`),
		},
		Identity: registry.ProcessIdentity{Kind: "engine", Label: new("label"), Definition: registry.JSON(`{"d":1}`)},
		EventTypes: []registry.ProcessEventType{
			{Name: "note", PayloadSchema: registry.JSON(`{"type":"object"}`)},
			{Name: "gone", PayloadSchema: registry.JSON(`{}`), Semantics: registry.EventSemanticsSpec{
				Terminal: &registry.TerminalSpec{State: registry.StateCancelled, AwaitOutput: &pointer},
				Wake:     &registry.WakeSpec{When: &pointer, Input: template, DedupeKey: registry.DedupeKey{Kind: registry.DedupeSelector, Selector: &constant, Const: "k"}},
			}},
		},
		Provenance: registry.Provenance{
			Originator: registry.Originator{Scope: &registry.SessionScope{SessionID: "s", AgentFrameID: "f"}},
			CausedBy: &registry.CausalRef{
				Kind: registry.CausalEffect, SessionID: "s", TurnID: new(""), EffectID: "e", CallID: "c", ProcessID: "p", Sequence: 3, OccurrenceID: "o", NodeID: "n",
			},
		},
	}
}

func TestGoldenEntries(t *testing.T) {
	written := map[string]bool{}
	for name, entry := range goldenEntries() {
		t.Run(name, func(t *testing.T) {
			made, err := EncodeEntry(entry)
			if err != nil {
				t.Fatal(err)
			}
			data := goldenFile(t, formatOf(t, entry), name, made)
			if !bytes.Equal(made, data) {
				t.Errorf("this program writes other bytes than the golden file\n%q\n%q", made, data)
			}
			decoded, err := DecodeEntry(data)
			if err != nil {
				t.Fatalf("the golden file cannot be read: %v", err)
			}
			if again, err := EncodeEntry(decoded); err != nil || !bytes.Equal(again, data) {
				t.Errorf("what was read is written as other bytes (%v)\n%q\n%q", err, again, data)
			}
		})
		for _, c := range entry.Commands {
			noteFields(reflect.ValueOf(c.Body), written)
		}
	}
	for _, known := range kinds {
		walkStored(reflect.TypeOf(known.body()), func(name string, _ reflect.StructField) {
			if !written[name] {
				t.Errorf("no golden entry has %s: add one", name)
			}
		})
	}
}

// noteFields notes every stored field that is not left out.
func noteFields(v reflect.Value, written map[string]bool) {
	switch {
	case v.Kind() == reflect.Pointer && !v.IsNil():
		noteFields(v.Elem(), written)
	case v.Kind() == reflect.Slice:
		for i := range v.Len() {
			noteFields(v.Index(i), written)
		}
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			if f := v.Type().Field(i); isStored(f) && !v.Field(i).IsZero() {
				written[v.Type().Name()+"."+f.Name] = true
				noteFields(v.Field(i), written)
			}
		}
	}
}

// TestGoldenFilesAreAllRead keeps a file from outliving its test.
func TestGoldenFilesAreAllRead(t *testing.T) {
	entries := goldenEntries()
	for format := firstFormat; format <= NewestFormat; format++ {
		files, err := os.ReadDir(filepath.Join("testdata", fmt.Sprintf("format-%d", format)))
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			name := strings.TrimSuffix(file.Name(), ".hex")
			if e := entries[name]; (e.Term == 0 || formatOf(t, e) != format) && name != goldenSnapshot && name != listOfStored {
				t.Errorf("no test reads %s of format %d: bytes of a format are to be read for ever", name, format)
			}
		}
	}
}

// withCRC makes the checksum of an entry right again.
func withCRC(entry []byte) []byte {
	binary.BigEndian.PutUint32(entry[entryCRCOffset:], entryChecksum(entry))
	return entry
}

// rawEntry makes an entry of one command from its bytes behind the length: kind,
// flags, and the rest.
func rawEntry(kind Kind, flags byte, rest string) []byte {
	command := append([]byte{byte(kind >> 8), byte(kind), flags}, rest...)
	return AppendEntry(nil, 1, 2, 1, append(binary.BigEndian.AppendUint32(nil, uint32(len(command))), command...))
}

func patch(data []byte, offset int, to byte) []byte {
	data = bytes.Clone(data)
	data[offset] = to
	return data
}

// badEntries are bytes that every version must refuse, with the reason that it
// gives. Accepting one would be a guess, and another replica may guess otherwise.
func badEntries() map[string]struct {
	data   []byte
	reason string
} {
	// The body of a release, whole: the fields 1 and 2 with "p" and "t".
	const whole = "\x82\xa11\xa1p\xa12\xa1t"
	releases := func(body string) []byte { return rawEntry(KindCompleteProcessLease, 0, body) }
	renews := func(fencing string) []byte { return rawEntry(KindRenewProcessLease, 0, "\x81\xa15"+fencing) }
	good := releases(whole)
	return map[string]struct {
		data   []byte
		reason string
	}{
		"nothing":                          {nil, "empty entry"},
		"another layout":                   {withCRC(patch(good, 0, 2)), "layout 2, this program reads 1"},
		"a header that is cut off":         {good[:entryHeaderBytes-1], "shorter than its header"},
		"another checksum":                 {patch(good, entryCRCOffset, 0x77), "checksum"},
		"a flipped bit in the stamp":       {patch(good, 12, 1), "checksum"},
		"a flipped bit in the body":        {patch(good, len(good)-1, 'u'), "checksum"},
		"a command that is cut off":        {withCRC(bytes.Clone(good[:len(good)-1])), "command 0: truncated"},
		"a command without a header":       {AppendEntry(nil, 1, 2, 1, make([]byte, 9)), "truncated header"},
		"a session that is cut off":        {rawEntry(KindTick, flagSession, "\x80\x00\x00"), "truncated header"},
		"a life that is cut off":           {rawEntry(KindTick, flagLife, "\x80\x00\x00"), "truncated header"},
		"a fence that is cut off":          {rawEntry(KindTick, flagFence, "\x00\x00\x00\x00\x00\x00\x00\x01\x00\x09x\x80"), "truncated header"},
		"a fence with too long a token":    {rawEntry(KindTick, flagFence, "\x00\x00\x00\x00\x00\x00\x00\x01\x10\x01x\x80"), "lease token of 4097 bytes"},
		"a caller that is cut off":         {rawEntry(KindTick, flagCaller, "\x02\x00x"), "truncated header"},
		"a flag of a later version":        {rawEntry(KindTick, 1<<5, "\x80"), "unknown flags 0x20"},
		"a fingerprint without a session":  {rawEntry(KindTick, flagFingerprint, "1234\x80"), "has no session"},
		"bytes behind the last command":    {withCRC(append(bytes.Clone(good), 0)), "1 bytes after the last command"},
		"two billion commands":             {AppendEntry(nil, 1, 2, 1<<31, nil), "cannot hold"},
		"fewer commands than there are":    {withCRC(patch(good, 20, 0)), "bytes after the last command"},
		"the kind 0":                       {rawEntry(0, 0, "\x80"), "kind 0 is not known"},
		"a kind of a later version":        {rawEntry(999, 0, "\x80"), "kind 999 is not known"},
		"a field of a later version":       {releases("\x81\xa19\xa1t"), "kind 67: CompleteProcessLease has no field 9"},
		"a word of a later version":        {rawEntry(KindReclaimProcessLease, 0, "\x83\xa12\x81\xa13\x80\xa15\x81\xa12\x81\xa13\x80\xa16\x09"), "kind 65: HolderVerdict has no enum value 9"},
		"a body that is cut off":           {releases(whole[:len(whole)-1]), "EOF"},
		"bytes behind the body":            {releases(whole + "\xc0"), "canonical"},
		"fields out of order":              {releases("\x82\xa12\xa1t\xa11\xa1p"), "canonical"},
		"a field twice":                    {releases("\x82\xa11\xa1p\xa11\xa1p"), "canonical"},
		"a field that should be left out":  {releases("\x81\xa11\xa0"), "canonical"},
		"nil for a string":                 {releases("\x81\xa11\xc0"), "canonical"},
		"bytes for a string":               {releases("\x81\xa11\xc4\x01p"), "canonical"},
		"a wide string":                    {releases("\x81\xa11\xd9\x01p"), "canonical"},
		"a string longer than the entry":   {releases("\x81\xa11\xdb\xff\xff\xff\xffp"), "EOF"},
		"a wide map":                       {releases("\xde\x00\x02" + whole[1:]), "canonical"},
		"an array for a map":               {releases("\x92\xa1p\xa1t"), "canonical"},
		"nil for a map":                    {releases("\xc0"), "canonical"},
		"a wide number":                    {renews("\xcd\x00\x07"), "canonical"},
		"a float":                          {renews("\xca\x40\xe0\x00\x00"), "kind 66: "},
		"a negative number":                {renews("\xff"), "kind 66: "},
		"a hash that is too short":         {rawEntry(KindOpenSession, 0, "\x81\xa11\xc4\x0f"+strings.Repeat("x", 15)), "canonical"},
		"a hash that is too long":          {rawEntry(KindOpenSession, 0, "\x81\xa11\xc4\x11"+strings.Repeat("x", 17)), "kind 96: "},
		"a batch without operations":       {rawEntry(KindBatch, 0, "\x80"), "batch of 0 operations"},
		"a batch with what cannot be read": {rawEntry(KindBatch, 0, "\x81\xa11\x91\xc4\x04\x00\x43\x00\xc0"), "operation 0: kind 67: not in canonical form"},
	}
}

func TestBadEntriesAreRefused(t *testing.T) {
	for name, bad := range badEntries() {
		t.Run(name, func(t *testing.T) {
			if _, err := DecodeEntry(bad.data); err == nil || !strings.Contains(err.Error(), bad.reason) {
				t.Errorf("%v, want %q", err, bad.reason)
			}
		})
	}
}

func TestAnEntryThatCannotBeReadStopsTheMachineAndChangesNothing(t *testing.T) {
	r := newRig(t)
	r.register("p", registry.FencingOptional)
	before, hash := r.position(), r.hash()
	for name, bad := range badEntries() {
		if _, err := r.m.Apply(99, 1, bad.data); err == nil || !strings.Contains(err.Error(), "log entry 99 cannot be applied") {
			t.Errorf("%s: %v", name, err)
		}
	}
	want(t, "position", r.position(), before)
	want(t, "hash", r.hash(), hash)
}

// TestACommandThatCouldNotBeReadIsNeverWritten: it would stop every node.
func TestACommandThatCouldNotBeReadIsNeverWritten(t *testing.T) {
	word := registration("p", 99)
	text := release("p", "\xff")
	for name, c := range map[string]Command{
		"a word that is none": {Body: word},
		"too long a fence":    {Body: &Tick{}, Fence: &registry.Fence{LeaseToken: strings.Repeat("x", registry.MaxStringBytes+1)}},
		"too deep a selector": {Body: &RegisterProcess{Registration: deepRegistration(4 * registry.MaxSelectorDepth)}},
	} {
		if dst, err := AppendCommand([]byte("before"), c); err == nil || string(dst) != "before" {
			t.Errorf("%s: %q, %v", name, dst, err)
		}
	}
	if _, err := AppendCommand(nil, Command{Body: text}); err != nil {
		t.Errorf("texts are bytes to the log: %v", err)
	}
}

// deepRegistration nests selectors, in every place that has one.
func deepRegistration(depth int) registry.ProcessRegistration {
	deep := registry.Selector{Kind: registry.SelectPointer, Text: "/text"}
	for range depth - 1 {
		deep = registry.Selector{Kind: registry.SelectTemplate, Text: "{a}", Fields: []registry.TemplateField{{Name: "a", Selector: deep}}}
	}
	r := fullRegistration()
	r.EventTypes = []registry.ProcessEventType{{Name: "deep", Semantics: registry.EventSemanticsSpec{
		Terminal: &registry.TerminalSpec{State: registry.StateFailed, AwaitOutput: &deep},
		Wake:     &registry.WakeSpec{When: &deep, Input: deep, DedupeKey: registry.DedupeKey{Kind: registry.DedupeSelector, Selector: &deep}},
	}}}
	return r
}

// TestLengthsAreNeverTakenOnTrust: a few bytes that tell of enormous arrays,
// each inside the other, are refused without making room for them.
func TestLengthsAreNeverTakenOnTrust(t *testing.T) {
	for _, depth := range []int{registry.MaxSelectorDepth, 300} {
		body := appendMsgpack(nil, &RegisterProcess{Registration: deepRegistration(depth)})
		var err error
		if _, err := decodeBody(KindRegisterProcess, body); (err == nil) != (depth == registry.MaxSelectorDepth) {
			t.Fatalf("selectors %d deep: %v", depth, err)
		}
		// Every list of template fields in it tells of 2^32 - 1 of them.
		honest, spoilt := []byte("\xa3{a}\xa14\x91"), []byte("\xa3{a}\xa14\xdd\xff\xff\xff\xff")
		want(t, "lists of template fields", bytes.Count(body, honest), 4*(depth-1))
		data := rawEntry(KindRegisterProcess, 0, string(bytes.ReplaceAll(body, honest, spoilt)))
		used := allocated(func() { _, err = DecodeEntry(data) })
		if err == nil || used > 16<<20 {
			t.Errorf("%d bytes, %d deep, made it allocate %d (%v)", len(data), depth, used, err)
		}
	}
}

// allocated returns the bytes that a function allocates.
func allocated(run func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	run()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// FuzzDecodeEntry: no bytes make it panic or ask for memory beyond measure, and
// what decodes is exactly what would be encoded, and can be applied.
func FuzzDecodeEntry(f *testing.F) {
	entries, bad := goldenEntries(), badEntries()
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		data, err := EncodeEntry(entries[name])
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data)
	}
	for _, name := range slices.Sorted(maps.Keys(bad)) {
		f.Add(bad[name].data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		if len(data) >= entryHeaderBytes {
			// No mutation would ever get past the checksum.
			data = withCRC(bytes.Clone(data))
		}
		var e Entry
		var err error
		// The codec makes room at each depth for elements that it was told of.
		if used := allocated(func() { e, err = DecodeEntry(data) }); used > 16<<20+256*uint64(len(data)) {
			t.Fatalf("%d bytes made it allocate %d", len(data), used)
		}
		if err != nil {
			return
		}
		if again, err := EncodeEntry(e); err != nil || !bytes.Equal(again, data) {
			t.Fatalf("%x\nis written again as (%v)\n%x", data, err, again)
		}
		r := newSessionRig(t)
		r.m.state.TakeoverTerm = e.Term
		if _, err := r.m.Apply(99, e.Term, data); err != nil && !errors.Is(err, ErrOtherHistory) {
			t.Fatalf("decoded but not applied: %v", err)
		}
	})
}
