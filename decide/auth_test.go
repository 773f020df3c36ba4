package decide

import (
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestCreateToken_RolesAndKinds(t *testing.T) {
	r, _ := newTestRegistry(t)
	const invalid = registry.CodeInvalidArgument
	mail := []string{"mail"}
	for _, test := range []struct {
		role            registry.Role
		kinds, prefixes []string
		want            registry.Code
	}{
		{registry.RoleApp, mail, nil, 0},
		{registry.RoleObserver, nil, nil, 0},
		{registry.RoleObserver, mail, nil, 0},
		{registry.RoleApp, nil, mail, 0},
		{registry.RoleSubmitter, nil, nil, 0},
		{registry.RoleMonitor, nil, nil, 0},
		{registry.RoleArchiver, nil, nil, 0},
		{registry.RoleBackup, nil, nil, 0},
		{registry.RoleBackup, mail, nil, invalid},
		{registry.RoleOperator, nil, mail, invalid},
		{registry.RoleApp, nil, []string{""}, invalid},
		{registry.RoleApp, nil, slices.Repeat(mail, registry.MaxClaimKinds+1), registry.CodeTooLarge},
	} {
		request := registry.TokenRequest{Name: "t", Role: test.role, Kinds: test.kinds, KindPrefixes: test.prefixes, TTLMs: 60_000}
		if _, _, err := r.CreateToken(t.Context(), request); registry.CodeOf(err) != test.want {
			t.Errorf("%+v: %v, want %v", request, err, test.want)
		}
	}
}

func TestCreateToken_SessionStaysWithinItsCreator(t *testing.T) {
	r, _ := newTestRegistry(t)
	creator := &registry.Caller{Name: "shop", Role: registry.RoleApp, Kinds: []string{"mail"}, KindPrefixes: []string{"shop."}}
	ctx := registry.WithOptions(t.Context(), registry.CallOptions{Caller: creator})
	for _, test := range []struct {
		kinds, prefixes []string
		want            string
	}{
		{want: "mail, shop.*"},
		{kinds: []string{"shop.order"}, want: "shop.order"},
		{prefixes: []string{"shop.eu."}, want: "shop.eu.*"},
		{kinds: []string{"mailer"}, want: "PermissionDenied"},
		{prefixes: []string{"mail"}, want: "PermissionDenied"},
		{prefixes: []string{"shop"}, want: "PermissionDenied"},
	} {
		_, token, err := r.CreateToken(ctx, registry.TokenRequest{
			Name: "page", Role: registry.RoleSession, Scope: &registry.SessionScope{SessionID: "s"},
			Kinds: test.kinds, KindPrefixes: test.prefixes, TTLMs: 60_000,
		})
		got := rules.DescribeKinds(rules.CallerWith(&token))
		if err != nil {
			got = registry.CodeOf(err).String()
		}
		if got != test.want {
			t.Errorf("%+v: got %q", test, got)
		}
	}
}
