package oidc

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestVerify_NameByObjectID(t *testing.T) {
	r := newRig(t)
	r.want("a rule for the object ID, without the setting", r.Sign(claims{"sub": "opaque", "oid": "ann"}), "PermissionDenied", 1)
	r.cache.issuer.NameClaim = "oid"
	r.want("a rule for the object ID", r.Sign(claims{"sub": "opaque", "oid": "ann"}), ann, 1)
	r.want("a rule for the subject", r.Sign(claims{"oid": "1111"}), "oidc/corp/1111 observer [] []", 1)
	r.want("no rule", r.Sign(claims{"sub": "opaque", "oid": "1111"}), "PermissionDenied", 1)
	for _, oid := range []any{nil, "", 7} {
		if text := r.errorFor(r.Sign(claims{"oid": oid})); !strings.Contains(text, "request the scope profile") {
			t.Errorf("the object ID %#v: %s", oid, text)
		}
	}
}

func TestVerify_NestedGroups(t *testing.T) {
	r := newRig(t)
	const bob = "oidc/corp/bob operator [] [group/corp/sre]"
	nested := r.Sign(claims{"sub": "bob", "realm_access": claims{"roles": []string{"sre"}}})
	dotted := r.Sign(claims{"sub": "bob", "realm_access.roles": []string{"sre"}})

	r.cache.issuer.GroupsClaim = []string{"realm_access.roles"}
	r.want("a name with a dot", dotted, bob, 1)
	r.want("a name is no path", nested, "PermissionDenied", 1)
	if text := r.errorFor(nested); !strings.Contains(text, "groups-claim must be a list") {
		t.Errorf("the error is %s", text)
	}

	r.cache.issuer.GroupsClaim = []string{"realm_access", "roles"}
	r.want("a path", nested, bob, 1)
	r.want("a path is no name", dotted, "PermissionDenied", 1)
	r.want("no object on the path", r.Sign(claims{"sub": "bob", "realm_access": "sre", "roles": "sre"}), "PermissionDenied", 1)
}

func TestVerify_NamesAGroupOverage(t *testing.T) {
	r := newRig(t)
	source := claims{"src1": claims{"endpoint": r.URL + "/getMemberObjects"}}
	for name, test := range map[string]struct {
		claims  claims
		overage bool
	}{
		"over 200 groups":   {claims{"sub": "bob", "_claim_names": claims{"groups": "src1"}, "_claim_sources": source}, true},
		"the implicit flow": {claims{"sub": "bob", "hasgroups": true}, true},
		"another claim":     {claims{"sub": "bob", "_claim_names": claims{"address": "src1"}, "_claim_sources": source}, false},
		"no groups":         {claims{"sub": "bob"}, false},
	} {
		text := r.errorFor(r.Sign(test.claims))
		if !strings.Contains(text, "which the ID token lacks") || strings.Contains(text, "group overage") != test.overage {
			t.Errorf("%s: the error is %s", name, text)
		}
	}
}

func TestVerify_CombineKinds(t *testing.T) {
	r := newRig(t)
	r.want("fetching the keys", r.Sign(nil), ann, 1)
	var many []string
	for i := range registry.MaxClaimKinds {
		many = append(many, fmt.Sprint("kind", i))
	}
	r.cache.issuer.Rules = []Rule{
		{Group: "finance", Role: registry.RoleApprover, Kinds: []string{"refund", "invoice"}},
		{Group: "shop", Role: registry.RoleSubmitter, Kinds: []string{"order"}},
		{Group: "hr", Role: registry.RoleApprover, Kinds: []string{"leave", "refund"}, KindPrefixes: []string{"hr."}},
		{Group: "many", Role: registry.RoleApprover, Kinds: many},
		{Group: "board", Role: registry.RoleApprover},
		{Group: "sre", Role: registry.RoleOperator},
	}
	const finance = "approver [refund invoice] []"
	for groups, want := range map[string]struct{ combined, first string }{
		"finance hr":         {"approver [invoice leave refund] [hr.]", finance},
		"finance shop sre":   {"approver [invoice refund] []", finance},
		"shop hr board":      {"submitter [order] []", "submitter [order] []"},
		"finance board":      {"approver [] []", finance},
		"finance many":       {"PermissionDenied", finance},
		"finance many board": {"approver [] []", finance},
	} {
		for combine, want := range map[bool]string{true: want.combined, false: want.first} {
			r.cache.issuer.CombineKinds = combine
			person, err := r.verifier.Verify(t.Context(), r.Sign(claims{"groups": strings.Fields(groups)}), time.Now())
			got := fmt.Sprint(person.Token.Role, " ", person.Token.Kinds, " ", person.Token.KindPrefixes)
			if err != nil {
				got = registry.CodeOf(err).String()
			}
			if got != want {
				t.Errorf("%s with combine-kinds %v: %s, want %s", groups, combine, got, want)
			}
		}
	}
}
