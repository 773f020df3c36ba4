package oidc

import (
	"slices"
	"strings"

	gooidc "github.com/coreos/go-oidc/v3/oidc"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file maps the claims of a verified token to a name, groups and a role.

func (i *Issuer) personOf(token *gooidc.IDToken, claims map[string]any) (Person, error) {
	name, err := i.nameOf(token.Subject, claims)
	if err != nil {
		return Person{}, err
	}
	groups := stringsIn(claimAt(claims, i.GroupsClaim))
	if size := len(strings.Join(groups, "")); size > maxGroupBytes {
		return Person{}, denied("the groups of %s take %d bytes, and the limit is %d: make the identity provider send only the relevant ones", name, size, maxGroupBytes)
	}
	subject := token.Subject
	if i.NameClaim == "oid" {
		subject, _ = claims["oid"].(string)
	}
	matching := slices.DeleteFunc(slices.Clone(i.Rules), func(r Rule) bool {
		return r.Subject != subject && r.Subject != token.Subject && !slices.Contains(groups, r.Group)
	})
	if len(matching) == 0 {
		return Person{}, denied("%s has no role: ask an operator for a rule that matches the subject %q, or one of the groups [%s] in the claim %q%s",
			name, subject, rules.CutText(strings.Join(groups, ", "), maxQuotedBytes), strings.Join(i.GroupsClaim, "."), i.groupsHint(claims))
	}
	rule := matching[0]
	if i.CombineKinds {
		rule = combineKinds(matching)
	}
	if max(len(rule.Kinds), len(rule.KindPrefixes)) > registry.MaxClaimKinds {
		return Person{}, denied("the rules for %s combine to more than %d kinds or prefixes: ask an operator to replace some kinds with a prefix", name, registry.MaxClaimKinds)
	}
	person := Person{IssuedAtMs: uint64(token.IssuedAt.UnixMilli()), Token: registry.Token{
		Name: name, Role: rule.Role, Kinds: rule.Kinds, KindPrefixes: rule.KindPrefixes, MadeBy: i.URL, EndsAtMs: uint64(token.Expiry.UnixMilli()),
	}}
	for _, group := range groups {
		person.Groups = append(person.Groups, rules.GroupPrefix+i.Alias+"/"+group)
	}
	return person, nil
}

// groupsHint explains a claim of groups that the token lacks, and is otherwise empty.
func (i *Issuer) groupsHint(claims map[string]any) string {
	if claimAt(claims, i.GroupsClaim) != nil {
		return ""
	}
	hint := ", which the ID token lacks"
	// In place of the groups, Entra ID names a source for them or, in the implicit flow, sets hasgroups.
	if claimAt(claims["_claim_names"], i.GroupsClaim) != nil || claims["hasgroups"] == true && i.GroupsClaim[0] == "groups" {
		return hint + " because of a group overage (over 200 groups in Entra ID): an operator must make the provider send only the groups assigned to the application, or use app roles"
	}
	if len(i.GroupsClaim) == 1 && strings.Contains(i.GroupsClaim[0], ".") {
		hint += "; for a nested claim, groups-claim must be a list, such as [realm_access, roles]"
	}
	return hint
}

// combineKinds returns the first rule's role, with the kinds of all rules that have that role.
func combineKinds(matching []Rule) Rule {
	combined := Rule{Role: matching[0].Role}
	for _, rule := range matching {
		if rule.Role != combined.Role {
			continue
		}
		if len(rule.Kinds) == 0 && len(rule.KindPrefixes) == 0 {
			return rule // which allows every kind
		}
		combined.Kinds = append(combined.Kinds, rule.Kinds...)
		combined.KindPrefixes = append(combined.KindPrefixes, rule.KindPrefixes...)
	}
	combined.Kinds = distinct(combined.Kinds)
	combined.KindPrefixes = distinct(combined.KindPrefixes)
	return combined
}

// renameAdvice follows all advice to change the name-claim, after which a blocked person could sign in.
const renameAdvice = "That change renames everyone, so the operator must first repeat each block for the new name"

// nameOf returns a person's full name.
func (i *Issuer) nameOf(subject string, claims map[string]any) (string, error) {
	name := subject
	switch i.NameClaim {
	case "oid":
		name, _ = claims["oid"].(string)
		if name == "" {
			return "", denied("the ID token lacks the claim oid: request the scope profile when you sign in")
		}
	case "email":
		name, _ = claims["email"].(string)
		// Some providers send the flag as a string.
		if verified := claims["email_verified"]; name == "" || verified != true && verified != "true" {
			return "", denied("the ID token has no verified email address: verify yours at the identity provider, or ask an operator for name-claim sub if the provider sends no email_verified. %s", renameAdvice)
		}
	}
	name = rules.PersonPrefix + i.Alias + "/" + name
	if err := rules.ValidatePerson(name); err != nil {
		return "", denied("the name in the ID token is unusable, so ask an operator for another name-claim: %s. %s", registry.AsError(err).Message, renameAdvice)
	}
	return name, nil
}

// claimAt returns the claim at a path through nested objects, or nil.
func claimAt(claim any, path []string) any {
	for _, name := range path {
		object, _ := claim.(map[string]any)
		claim = object[name]
	}
	return claim
}

// stringsIn returns the distinct strings in a claim that is a list or a single value, except the empty one.
func stringsIn(claim any) (found []string) {
	list, isList := claim.([]any)
	if !isList {
		list = []any{claim}
	}
	for _, item := range list {
		if text, _ := item.(string); text != "" {
			found = append(found, text)
		}
	}
	return distinct(found)
}

// distinct sorts a list in place, and returns it without duplicates.
func distinct(list []string) []string {
	slices.Sort(list)
	return slices.Compact(list)
}
