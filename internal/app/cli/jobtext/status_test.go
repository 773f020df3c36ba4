//go:build slow

package jobtext

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestWaitText_ShortensLongNames(t *testing.T) {
	name := strings.Repeat("n", registry.MaxParkedNameBytes)
	for _, waitType := range []string{jobs.AwaitsSignal, jobs.AwaitsAnswer, jobs.AwaitsRetry} {
		if text := waitText(registry.OpenWait{Type: waitType, Name: name}); strings.Contains(text, name) {
			t.Errorf("a wait of type %s has the whole name: %s", waitType, text)
		}
	}
}
