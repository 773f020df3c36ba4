package simtest

import (
	"fmt"
	"strings"
	"sync"
	"time"
)

// trace collects the faults and the nodes' log lines, which explain a violation.
type trace struct {
	began time.Time

	mu   sync.Mutex
	text strings.Builder
}

func (t *trace) printf(format string, args ...any) {
	line := fmt.Sprintf(format, args...)
	t.mu.Lock()
	defer t.mu.Unlock()
	fmt.Fprintf(&t.text, "%9.3f %s\n", time.Since(t.began).Seconds(), line)
}

// String implements [fmt.Stringer].
func (t *trace) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.text.String()
}
