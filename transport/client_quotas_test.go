package transport

import (
	"testing"
)

func TestOneCallerTakesHalfOfAQuota(t *testing.T) {
	q := newQuota("things", 4)
	take := func(caller string, want uint64) {
		t.Helper()
		refused := q.take(caller)
		if want == 0 && refused != nil || want != 0 && (refused == nil || *refused.Fields.Limit != want || refused.Fields.Field != "things") {
			t.Errorf("%s got %v", caller, refused)
		}
	}
	take("a", 0)
	take("a", 0)
	take("a", 2)
	take("b", 0)
	take("c", 0)
	take("d", 4)
	q.give("a", 1)
	take("d", 0)
	for _, caller := range []string{"a", "b", "c", "d"} {
		q.give(caller, 1)
	}
	if q.all != 0 || len(q.byCaller) != 0 {
		t.Errorf("%d are left, by caller %v", q.all, q.byCaller)
	}
}
