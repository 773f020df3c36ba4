//go:build slow

package nemesis

import (
	"errors"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestInsist_Refusals(t *testing.T) {
	for _, test := range []struct {
		field, message string
		repeated       bool
	}{
		{"id", "n7 was added as a non-voter but not promoted because n6 is unreachable", true},
		{"id", "without n5 the cluster would have no healthy quorum: n6 is unreachable, 2 voters would remain", true},
		{"id", "n9 is not a member of this cluster", false},
		{"addr", "node n7 is unreachable at 127.0.0.1:7507", false},
	} {
		refusal := registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: test.field}, "%s", test.message)
		calls := 0
		refuseOnce := func() error {
			calls++
			if calls == 1 {
				return refusal
			}
			return nil
		}
		var want error
		if !test.repeated {
			want = refusal
		}
		if err := new(World).insist(t.Context(), refuseOnce, "change"); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", test.message, err, want)
		}
	}
}
