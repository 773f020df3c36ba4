//go:build slow

package architecture

import (
	"regexp"
	"strings"
	"testing"
)

// TestImportRules shows that no binary is linked with the test kit.
func TestOnlyTestsSkipSyncs(t *testing.T) {
	write := regexp.MustCompile(`fsync\.Skip\b[^(){}\n=!]*=[^=]|&fsync\.Skip\b`)
	found := 0
	for name, content := range readTree(t, ".go") {
		if !write.MatchString(content) {
			continue
		}
		found++
		if !strings.HasSuffix(name, "_test.go") && !strings.HasPrefix(name, "internal/testkit/") {
			t.Errorf("%s changes fsync.Skip, so a released binary could lose acknowledged writes", name)
		}
	}
	if found == 0 {
		t.Error("the pattern does not even match the test kit")
	}
}
