//go:build slow

package slowtest

import "testing"

func TestChoose_SeesTheBuildTag(t *testing.T) {
	if got := Choose("quick", "full"); got != "full" {
		t.Errorf("got the %s size despite the tag, so all marked tests are skipped", got)
	}
}
