package decide

import (
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestCreateToken_RolesAndFormats(t *testing.T) {
	older, _ := newRegistryOfFormat(t, 3)
	current, _ := newRegistryOfFormat(t, 4)
	const unsupported, invalid = registry.CodeUnsupported, registry.CodeInvalidArgument
	mail := []string{"mail"}
	for _, test := range []struct {
		role            registry.Role
		kinds, prefixes []string
		older, current  registry.Code
	}{
		{registry.RoleApp, mail, nil, 0, 0},
		{registry.RoleObserver, nil, nil, 0, 0},
		{registry.RoleObserver, mail, nil, unsupported, 0},
		{registry.RoleApp, nil, mail, unsupported, 0},
		{registry.RoleSubmitter, nil, nil, unsupported, 0},
		{registry.RoleMonitor, nil, nil, unsupported, 0},
		{registry.RoleArchiver, nil, nil, unsupported, 0},
		{registry.RoleBackup, nil, nil, unsupported, 0},
		{registry.RoleBackup, mail, nil, invalid, invalid},
		{registry.RoleOperator, nil, mail, invalid, invalid},
		{registry.RoleApp, nil, []string{""}, invalid, invalid},
		{registry.RoleApp, nil, slices.Repeat(mail, registry.MaxClaimKinds+1), registry.CodeTooLarge, registry.CodeTooLarge},
	} {
		request := registry.TokenRequest{Name: "t", Role: test.role, Kinds: test.kinds, KindPrefixes: test.prefixes, TTLMs: 60_000}
		for r, want := range map[*Registry]registry.Code{older: test.older, current: test.current} {
			if _, _, err := r.CreateToken(t.Context(), request); registry.CodeOf(err) != want {
				t.Errorf("%+v: %v, want %v", request, err, want)
			}
		}
	}
}

func TestCreateToken_SessionStaysWithinItsCreator(t *testing.T) {
	r, _ := newRegistryOfFormat(t, 4)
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
