package rules

import (
	"slices"
	"strings"
	"testing"
)

func TestMembersOfATypedList(t *testing.T) {
	for text, want := range map[string][]string{
		"a:1,b:2": {"a:1", "b:2"}, " a:1, b:2 ": {"a:1", "b:2"}, "a:1,\n\tb:2,\n": {"a:1", "b:2"}, "a b,,c": {"a b", "c"},
		"": {}, " , ": {},
	} {
		if got := Members(strings.Split(text, ",")); !slices.Equal(got, want) {
			t.Errorf("%q has the members %q, want %q", text, got, want)
		}
	}
}
