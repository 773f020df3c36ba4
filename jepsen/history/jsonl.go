package history

import (
	"encoding/json"
	"fmt"
	"reflect"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
)

// The line types of a history file. In addition, the line that completes an operation has its
// [Outcome] as its type.
const (
	typeInvoke    = "invoke"
	typeFault     = "fault"
	typeNote      = "note"
	typeState     = "state"
	typeFollow    = "follow"
	typeItem      = "item"
	typeLeave     = "leave"
	typeComplaint = "complaint"
	typeAttempt   = "attempt"
	typeClick     = "click"
	typePause     = "pause"
	typeLife      = "life"
	typeJob       = "job"
	typeLimit     = "limit"
	typeBulk      = "bulk"
	typeHold      = "hold"
	typeWait      = "wait"
	typeFill      = "fill"
	typeForest    = "forest"
	typeLeader    = "leader"
	typeSnapshot  = "snapshot"
	typeFullLog   = "full_log"
	typeOldBinary = "old_binary"

	typeTree        = "tree"
	typeTreeAttempt = "tree_attempt"
	typeSubmission  = "submission"
	typeMetering    = "metering"
	typeFailures    = "failures"

	typePlan   = "plan"
	typeReport = "report"
	typeStored = "stored"
)

// line is one line of a history file. Type determines which fields are set.
type line struct {
	Type   string              `json:"type"`
	AtNs   int64               `json:"at_ns"`
	Index  *int                `json:"index,omitempty"`
	Client string              `json:"client,omitempty"`
	Op     string              `json:"op,omitempty"`
	Args   json.RawMessage     `json:"args,omitempty"`
	Answer json.RawMessage     `json:"answer,omitempty"`
	Error  string              `json:"error,omitempty"`
	Info   registry.AnswerInfo `json:"info,omitzero"`
	Fault  *Fault              `json:"fault,omitempty"`
	Text   string              `json:"text,omitempty"`
	State  json.RawMessage     `json:"state,omitempty"`
	// Stream is the index of the stream that a follow, item or leave line belongs to.
	Stream    *int          `json:"stream,omitempty"`
	Follow    *Follow       `json:"follow,omitempty"`
	Item      *Item         `json:"item,omitempty"`
	Complaint *Complaint    `json:"complaint,omitempty"`
	Code      registry.Code `json:"code,omitempty"`
	// Reported by worker processes.
	Attempt *Attempt `json:"attempt,omitempty"`
	Click   *Click   `json:"click,omitempty"`
	Pause   *Pause   `json:"pause,omitempty"`
	Life    *Life    `json:"life,omitempty"`
	Job     *Job     `json:"job,omitempty"`
	Hold    *Hold    `json:"hold,omitempty"`
	Wait    *Wait    `json:"wait,omitempty"`
	// Taken from the nodes' logs and data directories.
	Leader   *Leader   `json:"leader,omitempty"`
	Snapshot *Snapshot `json:"snapshot,omitempty"`
	FullLog  *FullLog  `json:"full_log,omitempty"`

	OldBinary *OldBinary `json:"old_binary,omitempty"`

	Limit *LimitWrite          `json:"limit,omitempty"`
	Bulk  *registry.BulkRecord `json:"bulk,omitempty"`
	Fill  *Fill                `json:"fill,omitempty"`

	Forest      *Forest      `json:"forest,omitempty"`
	Tree        *Tree        `json:"tree,omitempty"`
	TreeAttempt *TreeAttempt `json:"tree_attempt,omitempty"`
	Submission  *Submission  `json:"submission,omitempty"`
	Metering    *Metering    `json:"metering,omitempty"`
	Failures    *Failures    `json:"failures,omitempty"`

	// Of the sdk workload.
	Plan   *SDKPlan `json:"plan,omitempty"`
	Report *Report  `json:"report,omitempty"`
	Stored *Stored  `json:"stored,omitempty"`
}

// calls maps the name of each operation that a history can hold to its type.
var calls = table(
	model.RegisterProcess{}, model.GetProcess{}, model.ListProcesses{}, model.ListNonTerminal{}, model.CompleteProcess{},
	model.RecordFirstStarted{}, model.SetExternalRef{}, model.RequestProcessAbandon{}, model.SetProcessWait{}, model.ClearProcessWait{},
	model.AppendEvent{}, model.EventsAfter{}, model.RecentEvents{}, model.CountEventsThrough{}, model.WakeEventsAfter{}, model.AckWake{},
	model.ClaimProcessLease{}, model.ReclaimProcessLease{}, model.RenewProcessLease{}, model.GetProcessLease{}, model.CompleteProcessLease{},
	model.GrantHandle{}, model.RevokeHandle{}, model.TransferHandleGrants{}, model.ListHandleGrants{}, model.HasHandleGrant{},
	model.HandleGrantsForProcess{}, model.DeleteSessionProcessState{}, model.PruneTerminalProcesses{},
	model.CheckFence{}, model.ClaimNext{}, model.ReleaseForRetry{}, model.Park{}, model.Batch{},
)

func table(ops ...model.Op) map[string]reflect.Type {
	types := make(map[string]reflect.Type)
	for _, op := range ops {
		types[model.Name(op)] = reflect.TypeOf(op)
	}
	return types
}

// Calls returns an empty call of each kind that a history can hold.
func Calls() (empty []model.Op) {
	for _, typ := range calls {
		empty = append(empty, reflect.Zero(typ).Interface())
	}
	return empty
}

func invokeLine(o *Op) (line, error) {
	args, err := compact(o.Call)
	return line{Type: typeInvoke, AtNs: o.InvokeNs, Index: &o.Index, Client: o.Client, Op: model.Name(o.Call), Args: args}, err
}

func returnLine(o *Op) (line, error) {
	l := line{Type: string(o.Outcome), AtNs: o.ReturnNs, Index: &o.Index, Error: o.Error, Info: o.Info}
	answer, err := compact(o.Answer)
	if string(answer) != "{}" {
		l.Answer = answer
	}
	return l, err
}

// opFrom decodes an invocation line.
func opFrom(l *line) (*Op, error) {
	typ, ok := calls[l.Op]
	if !ok {
		return nil, fmt.Errorf("unknown operation %q", l.Op)
	}
	call, err := callFrom(typ, l.Args)
	if err != nil {
		return nil, fmt.Errorf("decode arguments of %s: %w", l.Op, err)
	}
	return &Op{Index: *l.Index, Client: l.Client, Call: call, InvokeNs: l.AtNs, ReturnNs: Pending, Outcome: Unknown}, nil
}

// callFrom decodes a call of the given type.
func callFrom(typ reflect.Type, args json.RawMessage) (model.Op, error) {
	if typ == reflect.TypeFor[model.Batch]() {
		return batchFrom(args)
	}
	call := reflect.New(typ)
	err := json.Unmarshal(args, call.Interface())
	return call.Elem().Interface(), err
}

// finish sets an operation's result from its completion line.
func (o *Op) finish(l *line) error {
	o.ReturnNs, o.Outcome, o.Error, o.Info = l.AtNs, Outcome(l.Type), l.Error, l.Info
	if l.Answer == nil {
		return nil
	}
	if err := json.Unmarshal(l.Answer, &o.Answer); err != nil {
		return fmt.Errorf("decode response of operation %d: %w", o.Index, err)
	}
	return nil
}

// compact encodes a struct as JSON without its zero fields, which are the majority. That also
// preserves the difference between an absent JSON value and null.
func compact(v any) (json.RawMessage, error) {
	switch v := v.(type) {
	case model.Batch:
		return compactBatch(v)
	case []model.Answer:
		return compactAll(v)
	}
	value := reflect.ValueOf(v)
	fields := make(map[string]json.RawMessage)
	for i := range value.NumField() {
		if value.Field(i).IsZero() {
			continue
		}
		write, field := json.Marshal, value.Field(i).Interface()
		_, several := field.([]model.Answer)
		if several || value.Field(i).Kind() == reflect.Struct && !hasForm(field) {
			write = func(v any) ([]byte, error) { return compact(v) }
		}
		text, err := write(field)
		if err != nil {
			return nil, err
		}
		fields[value.Type().Field(i).Name] = text
	}
	return json.Marshal(fields)
}

// hasForm reports whether a struct defines its own JSON encoding, through a method or tags.
func hasForm(v any) bool {
	if _, marshals := v.(json.Marshaler); marshals {
		return true
	}
	_, tagged := reflect.TypeOf(v).Field(0).Tag.Lookup("json")
	return tagged
}
