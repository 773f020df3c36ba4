package journal

import (
	"strconv"
	"testing"
)

func TestBatch_KeepsAtomicWritesTogether(t *testing.T) {
	for _, c := range []struct{ before, atomic, want int }{{1, 1, 2}, {9, 91, 100}, {10, 91, 10}, {0, 91, 91}, {150, 2, 99}} {
		var writes []Write
		for i := range c.before + c.atomic {
			writes = append(writes, Write{Entry: &Entry{Kind: KindFired, Path: Path(strconv.Itoa(i))}, Atomic: i == c.before})
		}
		operations, appends, err := Batch("j", nil, writes)
		if err != nil || len(operations) != c.want || len(appends) != c.want {
			t.Errorf("%+v: got %d operations, %d appends and %v", c, len(operations), len(appends), err)
		}
	}
}
