package config

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/oidc"
	"github.com/holdfast-registry/holdfast/registry"
)

const issuersText = `issuers:
  - alias: corp
    url: https://login.example.com/realms/corp
    audience: holdfast
    name-claim: email
    rules:
      - {group: sre, role: operator}
      - {group: finance, role: approver, kinds: [refund], kind-prefixes: [shop.]}
      - {subject: 0012, role: observer}
`

func issuersOf(t *testing.T, text string) ([]oidc.Issuer, error) {
	path := filepath.Join(t.TempDir(), "oidc.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return (&Settings{oidcFile: path}).readIssuers(true)
}

func TestIssuers_AsPeopleSaveThem(t *testing.T) {
	want := []oidc.Issuer{{
		Alias: "corp", URL: "https://login.example.com/realms/corp", Audience: "holdfast", NameClaim: "email", GroupsClaim: []string{"groups"},
		Rules: []oidc.Rule{
			{Group: "sre", Role: registry.RoleOperator},
			{Group: "finance", Role: registry.RoleApprover, Kinds: []string{"refund"}, KindPrefixes: []string{"shop."}},
			{Subject: "0012", Role: registry.RoleObserver},
		},
	}}
	for _, text := range []string{issuersText, "\ufeff" + strings.ReplaceAll(issuersText, "\n", "\r\n"), "---\n# people\n" + issuersText} {
		if got, err := issuersOf(t, text); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q gives %+v, %v", text, got, err)
		}
	}
}

func TestIssuers_OptionalKeys(t *testing.T) {
	for line, change := range map[string]func(*oidc.Issuer){
		"clients: [cli, 0012]":                func(i *oidc.Issuer) { i.Clients = []string{"cli", "0012"} },
		"clients: []":                         func(i *oidc.Issuer) { i.Clients = []string{} },
		"name-claim: oid":                     func(i *oidc.Issuer) { i.NameClaim = "oid" },
		"groups-claim: realm_access.roles":    func(i *oidc.Issuer) { i.GroupsClaim = []string{"realm_access.roles"} },
		`groups-claim: "[a, b]"`:              func(i *oidc.Issuer) { i.GroupsClaim = []string{"[a, b]"} },
		"groups-claim: [realm_access, roles]": func(i *oidc.Issuer) { i.GroupsClaim = []string{"realm_access", "roles"} },
		"combine-kinds: true":                 func(i *oidc.Issuer) { i.CombineKinds = true },
		"combine-kinds: false":                func(*oidc.Issuer) {},
	} {
		want, err := issuersOf(t, strings.Replace(issuersText, "name-claim: email", "", 1))
		if err != nil {
			t.Fatal(err)
		}
		change(&want[0])
		if got, err := issuersOf(t, strings.Replace(issuersText, "name-claim: email", line, 1)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s gives %#v, %v", line, got, err)
		}
	}
}

func TestIssuers_MistakesAreNamedWithTheirLine(t *testing.T) {
	for _, test := range []struct{ old, mistake, want string }{
		{"issuers:", "issuer:", ":1: key issuer: unknown key; valid keys are issuers"},
		{"alias: corp", "alias: a/b", ":2: key alias: use up to 32 letters"},
		{"https:", "http:", ":3: key url: expected an https URL"},
		{"realms/corp", ".well-known/openid-configuration", ":3: key url:"},
		{"    audience: holdfast\n", "", ":2: the key audience is missing"},
		{"audience: holdfast", "audience: [a, b]", ":4: key audience: expected a single value"},
		{"audience: holdfast", "audience: a\n    audience: b", ":5: key audience: duplicate key"},
		{"name-claim: email", "name-claim: preferred_username", ":5: key name-claim: use sub, email or oid"},
		{"name-claim: email", "ca-file: missing.pem", ":5: key ca-file:"},
		{"name-claim: email", "clients: cli", ":5: key clients: expected a list"},
		{"name-claim: email", "clients:", ":5: key clients: the value or one of its entries is empty: fill it in, or remove it"},
		{"name-claim: email", "clients: {}", ":5: key clients: the value or one of its entries is empty"},
		{"name-claim: email", `clients: [""]`, ":5: key clients: the value or one of its entries is empty"},
		{"name-claim: email", "groups-claim: []", ":5: key groups-claim: the value or one of its entries is empty"},
		{"name-claim: email", "groups-claim: {a: b}", ":5: key groups-claim: expected the name of a claim"},
		{"name-claim: email", "combine-kinds: all", ":5: key combine-kinds: expected true or false"},
		{"group: sre, ", "", ":7: a rule needs either a group or a subject"},
		{"group: sre", "group: sre, subject: ann", ":7: a rule needs either"},
		{"role: operator", "role: session", ":7: key role: use operator"},
		{"role: operator", "role: admin", ":7: key role: use operator"},
		{"role: operator", "role: operator, kinds: [a]", ":7: a token of role operator cannot be restricted"},
		{"kinds: [refund]", "kind: [refund]", ":8: key kind: unknown key"},
		{"kinds: [refund]", "kinds: []", ":8: key kinds: the value or one of its entries is empty"},
		{"kinds: [refund]", "kinds: [~]", ":8: key kinds: the value or one of its entries is empty"},
		{"kinds: [refund]", "kinds: ", ":8: key kinds: the value or one of its entries is empty"},
		{"kinds: [refund]", "kinds: refund", ":8: key kinds: expected a list"},
		{"{subject: 0012, role: observer}", "ann", ":9: expected a mapping"},
		{"observer}\n", "observer}\n" + strings.TrimPrefix(issuersText, "issuers:\n"), ":10: an earlier issuer has the same alias or url"},
		{issuersText, "", "file is empty"},
	} {
		if _, err := issuersOf(t, strings.Replace(issuersText, test.old, test.mistake, 1)); err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%q: %v, want %q", test.mistake, err, test.want)
		}
	}
}

func TestIssuers_NeedTLS(t *testing.T) {
	settings, _, err := load(t, map[string]string{"HOLDFAST_OIDC_CONFIG": "oidc.yaml"}, "--id", "n1", "--data-dir", "data", "--addr", "127.0.0.1:7501", "--peers", "n1=127.0.0.1:7501")
	if err == nil {
		_, err = settings.Resolve()
	}
	if err == nil || !strings.Contains(err.Error(), "--oidc-config requires TLS") {
		t.Errorf("without TLS: %v", err)
	}
}

func FuzzIssuers(f *testing.F) {
	f.Add(issuersText)
	f.Add("issuers: &a [*a]")
	f.Fuzz(func(t *testing.T, text string) {
		if strings.Contains(text, "ca-file") {
			return // the test reads no file that the fuzzer names
		}
		issuers, err := issuersOf(t, text)
		for _, issuer := range issuers {
			if err != nil || !strings.HasPrefix(strings.ToLower(issuer.URL), "https://") || issuer.Audience == "" || len(issuer.Rules) == 0 {
				t.Errorf("%q gives %+v, %v", text, issuer, err)
			}
		}
	})
}
