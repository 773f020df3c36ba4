package rules_test

import (
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestDescribeKinds_LiteralStarIsNoPrefix(t *testing.T) {
	got := rules.DescribeKinds(&registry.Caller{Kinds: []string{"mail", "shop.*"}, KindPrefixes: []string{"shop."}})
	if want := `mail, "shop.*", shop.*`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
