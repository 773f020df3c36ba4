package fsm

import (
	"errors"
	"reflect"
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func similarChild(id string) *RegisterProcess {
	c := work(id, "child", registry.Rerunnable)
	c.Registration.Input = registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON(`"` + id + `"`)}
	c.Registration.Parent = &registry.ParentLink{Name: "name of " + id, KeyID: "path of " + id}
	return c
}

// batchWithTemplate has a template, another operation, and two similar registrations.
func batchWithTemplate() *Batch {
	b, err := newBatch([]Command{{Body: similarChild("a")}, {Body: note("p", "1", "")}, {Body: similarChild("b")}, {Body: similarChild("c")}}, true)
	if err != nil {
		panic(err)
	}
	return b
}

func TestBatch_TemplateIsExpanded(t *testing.T) {
	batch := batchWithTemplate()
	want(t, "similar registrations", len(batch.Similar), 2)
	decoded, err := decodeBody(KindBatch, appendMsgpack(nil, batch))
	if err != nil {
		t.Fatal(err)
	}
	if d := difference(reflect.ValueOf(batch.commands), reflect.ValueOf(decoded.(*Batch).commands)); d != "" {
		t.Error(d)
	}
	whole := batchOf(batch.commands...)
	want(t, "fingerprint", fingerprintOf(Command{Body: decoded}), fingerprintOf(Command{Body: whole}))
	if short, long := len(appendMsgpack(nil, batch)), len(appendMsgpack(nil, whole)); short+batch.OmittedBytes() < long {
		t.Errorf("%d bytes and %d omitted ones count as less than the %d without a template", short, batch.OmittedBytes(), long)
	}
}

func TestBatch_InvalidTemplateIsRejected(t *testing.T) {
	root := batchOf(Command{Body: registration("root", registry.FencingOptional)}).Operations[0]
	for name, spoil := range map[string]func(b *Batch){
		"no template":              func(b *Batch) { b.Operations[0] = b.Operations[1] },
		"before its template":      func(b *Batch) { b.Similar[0].Position = 0 },
		"a template of no child":   func(b *Batch) { b.Operations[0] = root },
		"out of order":             func(b *Batch) { slices.Reverse(b.Similar) },
		"twice at one position":    func(b *Batch) { b.Similar[1].Position = 2 },
		"beyond the end":           func(b *Batch) { b.Similar[1].Position = 4 },
		"more than a batch allows": func(b *Batch) { b.Similar = make([]similarOperation, registry.MaxBatchOperations) },
	} {
		b := batchWithTemplate()
		spoil(b)
		if _, err := decodeBody(KindBatch, appendMsgpack(nil, b)); err == nil {
			t.Errorf("%s: the batch was decoded", name)
		}
	}
}

func TestDeliverOutbox_Templates(t *testing.T) {
	other := work("other", "other", registry.Rerunnable)
	whole := &DeliverOutbox{Rows: []OutboxRow{
		{Submit: similarChild("a")}, {Signal: note("p", "1", "")}, {Submit: similarChild("b")}, {Submit: other}, {Submit: similarChild("c")},
	}}
	short := whole.withTemplates()
	for i, row := range short.Rows {
		want(t, "a shortened row", row.Similar != nil, i == 2)
		want(t, "a changed original", whole.Rows[i].Similar != nil, false)
	}
	want(t, "the error", short.check(), nil)
	short.Rows = short.Rows[1:]
	want(t, "rejected without a template", errors.Is(short.check(), errNoTemplate), true)
}

func TestRecordsAnswer_HasTheEncodingOfAnAnswer(t *testing.T) {
	r := newRig(t)
	c := Command{Session: &SessionHeader{fingerprint: 7}, Body: batchOf(Command{Body: targeting("a", "s", "f")}, Command{Body: work("b", "k", registry.Rerunnable)})}
	result := r.must(c.Body)
	short := recordsAnswerOf(c, &result)
	if short == nil {
		t.Fatal("a batch of registrations has no short answer")
	}
	want(t, "the encoding", string(appendMsgpack(nil, short)), string(appendMsgpack(nil, &answer{Kind: KindBatch, Result: result.kept(), Fingerprint: 7})))
	result.Batch[1].Busy = true
	want(t, "a short answer with another field", recordsAnswerOf(c, &result), nil)
}
