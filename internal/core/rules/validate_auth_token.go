package rules

import (
	"cmp"
	"fmt"

	"github.com/holdfast-registry/holdfast/registry"
)

// ValidateTokenRequest checks a request for a token.
func ValidateTokenRequest(r registry.TokenRequest) error {
	switch {
	case !r.Role.Known():
		return invalid("role", "role %q is not known: use operator, observer, app or session", r.Role)
	case (r.Role == registry.RoleSession) != (r.Scope != nil):
		return invalid("scope", "a scope is required for role session, and not allowed for other roles")
	case len(r.Kinds) > 0 && r.Role != registry.RoleApp && r.Role != registry.RoleSession:
		return invalid("kinds", "a token of role %s cannot be restricted to kinds", r.Role)
	case len(r.Kinds) > registry.MaxClaimKinds:
		return tooLarge("kinds", "kinds", registry.MaxClaimKinds, len(r.Kinds))
	case len(r.Name) > registry.MaxTokenNameBytes:
		return tooLarge("name", "bytes", registry.MaxTokenNameBytes, len(r.Name))
	case r.TTLMs == 0 || r.TTLMs > registry.MaxTokenTTLMs:
		return invalid("ttl_ms", "ttl_ms is %d, and has to be from 1 to %d", r.TTLMs, uint64(registry.MaxTokenTTLMs))
	}
	err := ValidateID("name", r.Name)
	for i, kind := range r.Kinds {
		err = cmp.Or(err, ValidateString(fmt.Sprintf("kinds[%d]", i), kind))
	}
	if r.Scope != nil {
		err = cmp.Or(err, ValidateScope("scope", *r.Scope))
	}
	return err
}
