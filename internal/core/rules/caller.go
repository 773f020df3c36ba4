package rules

import (
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// CallerWith returns a caller that has a token's role and restrictions, and no name.
func CallerWith(t *registry.Token) *registry.Caller {
	return &registry.Caller{Role: t.Role, TokenID: t.ID, Kinds: t.Kinds, KindPrefixes: t.KindPrefixes, Scope: t.Scope}
}

// ClaimKinds returns the kinds that a claim asks for: those that it names, or else the caller's.
func ClaimKinds(caller *registry.Caller, named []string) ([]string, error) {
	switch {
	case len(named) > 0 || !caller.Restricted():
		return named, nil
	case len(caller.KindPrefixes) > 0:
		return nil, registry.Errorf(registry.CodePermissionDenied, registry.Fields{Field: "kinds"},
			"a token with kind prefixes cannot ask for work of any kind: name the kinds")
	}
	return caller.Kinds, nil
}

// DescribeKinds lists the kinds to which a caller is restricted, such as "email, billing.*".
func DescribeKinds(caller *registry.Caller) string {
	kinds := slices.Clone(caller.Kinds)
	for _, prefix := range caller.KindPrefixes {
		kinds = append(kinds, prefix+"*")
	}
	return strings.Join(kinds, ", ")
}
