package fsm_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"reflect"
	"testing"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// oneEntryLog applies the commands of several calls in one entry, which a batch is compared with.
type oneEntryLog struct {
	keptLog
	commands []fsm.Command
}

func (l *oneEntryLog) Propose(_ context.Context, decide decide.Decision) (fsm.Result, error) {
	c, err := decide(l.machine)
	if err != nil {
		return fsm.Result{}, err
	}
	l.commands = append(l.commands, c)
	return fsm.Result{}, errCollected
}

var errCollected = errors.New("collected")

func (l *oneEntryLog) apply(t *rapid.T, commands ...fsm.Command) []fsm.Result {
	var encoded []byte
	for _, c := range commands {
		data, err := l.machine.Encode(c)
		if err != nil {
			t.Fatal(err)
		}
		encoded = append(encoded, data...)
	}
	l.entries = append(l.entries, fsm.AppendEntry(nil, 1, l.NowMs(), len(commands), encoded))
	result, err := l.machine.Apply(uint64(len(l.entries)), 1, l.entries[len(l.entries)-1])
	if err != nil {
		t.Fatal(err)
	}
	return result.Results
}

// run returns the results of the commands that calls decide, or the error of the first that fails.
func (l *oneEntryLog) run(t *rapid.T, calls ...func(r *decide.Registry) error) ([]fsm.Result, error) {
	l.commands = nil
	for _, call := range calls {
		if err := call(decide.NewRegistry(l, registry.TierDurable, rand.Reader)); err != errCollected {
			return nil, err
		}
	}
	return l.apply(t, l.commands...), nil
}

func (l *oneEntryLog) register(t *rapid.T, jobs ...registry.ProcessRegistration) ([]fsm.Result, error) {
	var calls []func(*decide.Registry) error
	for _, job := range jobs {
		calls = append(calls, func(r *decide.Registry) error {
			_, err := r.RegisterProcess(context.Background(), job)
			return err
		})
	}
	return l.run(t, calls...)
}

func newLogWithParent(t *rapid.T, format uint32) *oneEntryLog {
	l := &oneEntryLog{keptLog: keptLog{machine: fsm.NewMachine()}}
	l.apply(t, fsm.Command{Body: &fsm.Takeover{Proposer: "n1", ClusterID: "c"}})
	l.apply(t, fsm.Command{Body: &fsm.RaiseFormat{Format: format}})
	if _, err := l.register(t, journal.NewJob("parent", "parent", nil)); err != nil {
		t.Fatal(err)
	}
	return l
}

// drawSimilarJobs draws runs of similar jobs, of which a few are repeats, conflicts or invalid.
func drawSimilarJobs(t *rapid.T) (jobs []registry.ProcessRegistration) {
	var option int
	for i := range rapid.IntRange(2, 12).Draw(t, "jobs") {
		if i == 0 || sometimes(t, "other options") {
			option = rapid.IntRange(0, 7).Draw(t, "option")
		}
		id, input := fmt.Sprint("job \"é\" ", i), pick(t, []string{``, `null`, `1.0`, `{"b": 1, "a": "\u00e9"}`}, "input")
		if rarely(t, "unusual") {
			id, input = pick(t, []string{id, " ", "job \"é\" 0"}, "ID"), pick(t, []string{input, `{`}, "unusual input")
		}
		job := journal.NewJob(id, "job", nil)
		if input != "" {
			job.Input.Metadata = registry.JSON(input)
		}
		switch option {
		case 1:
			job.Identity.Kind = "other"
		case 2:
			job.Policy.Labels, job.LimitKeys = []registry.Label{{Key: "k", Value: "v"}}, []string{"key"}
		case 3:
			job.NotBefore.AfterMs = 5000
		case 4:
			job.Serial = &registry.SerialKey{Key: "serial"}
		case 5:
			job.Unique = &registry.UniqueKey{Key: "unique"}
		case 6:
			job.Debounce = &registry.DebounceKey{Key: "debounce", PeriodMs: 100}
		case 7:
			job.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: "parent"}
			job.Parent = &registry.ParentLink{Name: fmt.Sprint("child ", i)}
		}
		jobs = append(jobs, job)
	}
	return jobs
}

// A batch with templates, on the wire and in the log, has the effect of its single registrations.
func TestTemplates_EqualSingleRegistrations(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		format := pick(t, []uint32{3, fsm.NewestFormat, fsm.NewestFormat}, "format")
		singly, batched := newLogWithParent(t, format), newLogWithParent(t, format)
		jobs := drawSimilarJobs(t)
		want, wantErr := singly.register(t, jobs...)

		var operations []registry.Operation
		for _, job := range jobs {
			operations = append(operations, operation.RegisterProcess{Registration: job})
		}
		request, err := wire.CompactBatchRequest(operations)
		if err == nil {
			operations, err = wire.BatchArguments(request)
		}
		if err != nil {
			t.Fatal(err)
		}
		results, err := batched.run(t, func(r *decide.Registry) error {
			_, err := r.Batch(context.Background(), operations)
			return err
		})
		if err != nil || wantErr != nil {
			if err == nil || wantErr == nil || registry.AsError(err).Message != registry.AsError(wantErr).Message {
				t.Fatalf("the batch has the error %v, and the single calls %v", err, wantErr)
			}
			return
		}
		if shortened := len(batched.commands[0].Body.(*fsm.Batch).Similar) > 0; shortened != (format >= 4 && wire.IsCompact(request)) {
			t.Fatalf("in format %d, the use of templates is %t", format, shortened)
		}
		got := results[0]
		for i := range want {
			if refusal := want[i].Refusal; refusal != nil {
				if got.Refusal == nil || *got.Refusal.Fields.Operation != uint64(i) || got.Refusal.Fields.OperationCode != refusal.Code.String() {
					t.Fatalf("job %d is rejected with %v, and the batch with %v", i, refusal, got.Refusal)
				}
				return
			}
		}
		if got.Refusal != nil {
			t.Fatal(got.Refusal)
		}
		for i := range want {
			if got, want := got.Batch[i].Process.Record(), want[i].Process.Record(); !reflect.DeepEqual(got, want) {
				t.Fatalf("job %d is\n%+v, and alone\n%+v", i, got, want)
			}
		}
		gotHash, gotErr := batched.machine.Snapshot().Hash()
		wantHash, wantErr := singly.machine.Snapshot().Hash()
		if gotHash != wantHash || gotErr != nil || wantErr != nil {
			t.Fatalf("the state is %s (%v), and after single calls %s (%v)", gotHash, gotErr, wantHash, wantErr)
		}
	})
}
