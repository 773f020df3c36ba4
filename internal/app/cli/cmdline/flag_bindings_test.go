//go:build slow

package cmdline

import (
	"strings"
	"testing"
)

func TestList_QuotesAndLineBreaks(t *testing.T) {
	var members []string
	value := &list{members: &members}
	for _, text := range []string{`a, "b,c",`, "d,\n e\n"} {
		if err := value.Set(text); err != nil {
			t.Fatal(err)
		}
	}
	if got := strings.Join(members, "|"); got != "a|b,c|d|e" {
		t.Errorf("the members are %s", got)
	}
}
