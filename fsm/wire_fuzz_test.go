package fsm_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// keptLog applies each command at once and keeps its entry.
type keptLog struct {
	machine *fsm.Machine
	entries [][]byte
}

func (l *keptLog) Propose(_ context.Context, decide decide.Decision) (fsm.Result, error) {
	c, err := decide(l.machine)
	if err != nil {
		return fsm.Result{}, err
	}
	return l.append(c)
}

func (l *keptLog) append(c fsm.Command) (fsm.Result, error) {
	data, err := fsm.EncodeEntry(fsm.Entry{Term: 1, StampMs: 1_800_000_000_000 + uint64(len(l.entries))*1500, Commands: []fsm.Command{c}})
	if err != nil {
		return fsm.Result{}, err
	}
	l.entries = append(l.entries, data)
	result, err := l.machine.Apply(uint64(len(l.entries)), 1, data)
	if err != nil {
		return fsm.Result{}, err
	}
	return result.Results[0], nil
}

func (l *keptLog) NowMs() uint64 { return 1_800_000_000_000 + uint64(len(l.entries))*1500 }

func (l *keptLog) Read(_ context.Context, read func(fsm.View)) error {
	l.machine.Read(read)
	return nil
}

func (l *keptLog) AwaitReady(context.Context, []string, uint64, func(fsm.View) bool) error {
	return nil
}

// FuzzFromTheWireToTheState sends any bytes the whole way: as operations of
// protobuf, through the decisions into the log and the state. Another replica, and
// one that begins with a snapshot, come to the same.
func FuzzFromTheWireToTheState(f *testing.F) {
	owner := registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "1"}
	seeds, err := wire.BatchRequest([]registry.Operation{
		operation.RegisterProcess{Registration: registry.ProcessRegistration{
			ID: "p", Disposition: registry.Rerunnable, Identity: registry.ProcessIdentity{Kind: "k"}, Input: registry.ProcessInput{Kind: registry.InputExternal},
			EventTypes: []registry.ProcessEventType{{Name: "note", PayloadSchema: registry.JSON(`{"type":"object"}`)}},
		}},
		operation.AppendEvent{ProcessID: "p", Request: registry.ProcessEventAppendRequest{EventType: "note", Payload: registry.JSON(`{"n":1}`)}},
		operation.GrantHandle{Scope: registry.SessionScope{SessionID: "s"}, ProcessID: "p"},
		operation.ClaimProcessLease{ProcessID: "p", Owner: owner, TTLMs: 1000},
		operation.CompleteProcess{ProcessID: "p", Output: registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(`1`)}},
		operation.DeleteSessionProcessState{SessionID: "s"},
	})
	if err != nil {
		f.Fatal(err)
	}
	seed, err := proto.Marshal(seeds)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(seed)
	similar := &pb.SimilarRegistration{Id: "q", Input: []byte(`{"n": 1.0}`)}
	seeds.Operations = slices.Insert(seeds.Operations, 2, &pb.BatchOperation{Operation: &pb.BatchOperation_RegisterSimilar{RegisterSimilar: similar}})
	if seed, err = proto.Marshal(seeds); err != nil {
		f.Fatal(err)
	}
	f.Add(seed)
	f.Fuzz(func(t *testing.T, request []byte) {
		var m pb.BatchRequest
		if proto.Unmarshal(request, &m) != nil {
			return
		}
		operations, err := wire.BatchArguments(&m)
		if err != nil {
			return
		}
		log := &keptLog{machine: fsm.NewMachine()}
		for _, body := range []fsm.Body{&fsm.Takeover{Proposer: "n1", ClusterID: "c"}, &fsm.RaiseFormat{Format: fsm.NewestFormat}} {
			if _, err := log.append(fsm.Command{Body: body}); err != nil {
				t.Fatal(err)
			}
		}
		r := decide.NewRegistry(log, registry.TierDurable, rand.Reader)
		for i, operation := range operations {
			if _, err := operation.Do(t.Context(), r); registry.CodeOf(err) == registry.CodeInternal {
				t.Errorf("operation %d: %v", i, err)
			}
		}
		if _, err := r.Batch(t.Context(), operations); registry.CodeOf(err) == registry.CodeInternal {
			t.Errorf("as a batch: %v", err)
		}
		replica, restored := fsm.NewMachine(), fsm.NewMachine()
		for i, entry := range log.entries {
			if _, err := replica.Apply(uint64(i)+1, 1, entry); err != nil {
				t.Fatal(err)
			}
		}
		var snapshot bytes.Buffer
		if err := log.machine.Snapshot().Write(&snapshot); err != nil {
			t.Fatal(err)
		}
		if err := restored.Restore(&snapshot); err != nil {
			t.Fatal(err)
		}
		want := hashOfState(t, log.machine)
		if a, b := hashOfState(t, replica), hashOfState(t, restored); a != want || b != want {
			t.Errorf("state %s, of a replica %s, restored %s", want, a, b)
		}
	})
}

func hashOfState(t *testing.T, m *fsm.Machine) string {
	t.Helper()
	hash, err := m.Snapshot().Hash()
	if err != nil {
		t.Fatal(err)
	}
	return hash
}
