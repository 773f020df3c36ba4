package rules

import (
	"strconv"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// CallerWith returns a caller that has a token's role and restrictions, and no name.
func CallerWith(t *registry.Token) *registry.Caller {
	return &registry.Caller{Role: t.Role, TokenID: t.ID, Kinds: t.Kinds, KindPrefixes: t.KindPrefixes, Scope: t.Scope, Outbox: t.Outbox}
}

// ErrTokenLost is the error for a caller whose token has become invalid during its call.
func ErrTokenLost(caller *registry.Caller) *registry.Error {
	if IsPerson(caller) {
		return ErrSignInLost()
	}
	return registry.Errorf(registry.CodeUnauthenticated, registry.Fields{}, "invalid token: it has expired or was revoked")
}

// ClaimKinds returns the kinds that a claim asks for: those that it names, or else the caller's.
func ClaimKinds(caller *registry.Caller, named []string) ([]string, error) {
	switch {
	case len(named) > 0 || !caller.Restricted():
		return named, nil
	case len(caller.KindPrefixes) > 0:
		return nil, registry.Errorf(registry.CodePermissionDenied, registry.Fields{},
			"a token with kind prefixes cannot ask for work of any kind: name the kinds")
	}
	return caller.Kinds, nil
}

// DescribeKinds lists the kinds to which a caller is restricted, such as "email, billing.*".
func DescribeKinds(caller *registry.Caller) string {
	var kinds []string
	for _, kind := range caller.Kinds {
		if strings.HasSuffix(kind, "*") { // or it would look like a prefix
			kind = strconv.Quote(kind)
		}
		kinds = append(kinds, kind)
	}
	for _, prefix := range caller.KindPrefixes {
		kinds = append(kinds, prefix+"*")
	}
	return strings.Join(kinds, ", ")
}
