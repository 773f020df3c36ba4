//go:build slow

package history_test

import (
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestNumbersAreCountedFromOne(t *testing.T) {
	const first = 1024 * 1_797_499_997_723
	cursor := func(revision uint64) string {
		return registry.ChangeCursor{ClusterID: "c", Revision: revision}.String()
	}
	record := &registry.ProcessRecord{Revision: first + 1, Life: first + 1, CreatedAtMs: 1_797_499_997_800}
	h := &history.History{
		Ops: []*history.Op{
			{InvokeNs: 1 << 60, Info: registry.AnswerInfo{Revision: first + 2, ClockMs: 1_797_499_997_900}, Answer: model.Answer{Record: record}},
			{Info: registry.AnswerInfo{Revision: first + 1}, Answer: model.Answer{Record: record}},
		},
		Streams: []*history.Stream{{Follow: history.Follow{Cursor: cursor(first + 1)}, Items: []history.Item{{Change: &registry.ProcessChange{Revision: first + 2}}}}},
	}
	h.CountFromOne()
	h.CountFromOne()
	if o := h.Ops[0]; o.Info.Revision != 2 || o.Info.ClockMs != 1_797_499_997_900 || o.InvokeNs != 1<<60 || record.Revision != 1 || record.Life != 1 || record.CreatedAtMs != 1_797_499_997_800 {
		t.Errorf("%+v, %+v", o, record)
	}
	if s := h.Streams[0]; s.Cursor != cursor(1) || s.Items[0].Change.Revision != 2 {
		t.Errorf("%+v", s)
	}
}
