package work

import (
	"regexp"
	"testing"
	"time"
)

func TestJobID_SortsByTimeAndKeepsItsFormat(t *testing.T) {
	shape, last := regexp.MustCompile(`^mail-[A-Z2-7]{26}$`), ""
	for ms := int64(1); ms < 1<<45; ms += 1 + ms/100 {
		id := newID("mail", time.UnixMilli(ms))
		if id <= last || !shape.MatchString(id) || id == newID("mail", time.UnixMilli(ms)) {
			t.Fatalf("at %d ms: %q after %q", ms, id, last)
		}
		last = id
	}
}
