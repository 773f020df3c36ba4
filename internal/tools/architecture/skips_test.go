//go:build slow

package architecture

import (
	"regexp"
	"slices"
	"testing"
)

// maySkip lists the files that skip tests for another reason than a lack of the machine.
var maySkip = []string{
	"internal/app/console/screenshots_test.go", // writes files on request
	"internal/e2e/release_record_test.go",      // writes files on request
	"internal/testkit/prereqtest/prereqtest.go",
	"internal/testkit/release/releasetest/releasetest.go", // writes files on request
	"internal/testkit/slowtest/slowtest.go",
	"jepsen/internal/runtimeoverlay/spin_test.go", // the stage simulation reports an unsupported Go
	"registry/json_canonical_test.go",             // a generated case that does not apply
	"transport/peer_client_test.go",               // another process took the port
}

func TestSkipsGoThroughPrereq(t *testing.T) {
	skip := regexp.MustCompile(`\b(t|tb|b|f)\.Skip(f|Now)?\(`)
	for name, content := range readTree(t, ".go") {
		if skip.MatchString(content) && !slices.Contains(maySkip, name) {
			t.Errorf("%s skips a test, which CI would not notice: call prereqtest.Missing, or add the file to maySkip", name)
		}
	}
}
