package oidc

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// errorFor returns the message with which a token is rejected, once the keys are cached.
func (r *rig) errorFor(token string) string {
	r.verify(token)
	_, err := r.verifier.Verify(r.t.Context(), token, time.Now())
	return fmt.Sprint(err)
}

func TestVerify_Clients(t *testing.T) {
	const yes, no = "accepted", "Unauthenticated"
	lists := [2][]string{nil, {"cli"}}
	both := []string{"wiki", "holdfast"}
	r := newRig(t)
	for name, test := range map[string]struct {
		mediaType string
		claims    claims
		// want is the result without a list, and with the list [cli].
		want [2]string
	}{
		"ours by the only audience":          {"JWT", nil, [2]string{yes, yes}},
		"ours by azp":                        {"JWT", claims{"aud": both, "azp": "holdfast"}, [2]string{yes, yes}},
		"ours by client_id":                  {"JWT", claims{"aud": both, "client_id": "holdfast"}, [2]string{yes, yes}},
		"our access token of Keycloak":       {"JWT", claims{"azp": "holdfast", "typ": "Bearer"}, [2]string{yes, yes}},
		"our access token of RFC 9068":       {"at+jwt", claims{"client_id": "holdfast"}, [2]string{yes, yes}},
		"ours for another audience":          {"JWT", claims{"aud": "account", "azp": "holdfast"}, [2]string{no, no}},
		"ours without an audience":           {"JWT", claims{"aud": nil, "azp": "holdfast"}, [2]string{no, no}},
		"ours for the listed audience":       {"JWT", claims{"aud": "cli", "azp": "holdfast"}, [2]string{no, yes}},
		"listed by the only audience":        {"JWT", claims{"aud": "cli"}, [2]string{no, yes}},
		"listed by azp":                      {"JWT", claims{"aud": "cli", "azp": "cli"}, [2]string{no, yes}},
		"listed for our audience":            {"JWT", claims{"azp": "cli"}, [2]string{no, yes}},
		"listed access token":                {"JWT", claims{"azp": "cli", "typ": "Bearer"}, [2]string{no, yes}},
		"listed for another audience":        {"JWT", claims{"aud": "wiki", "azp": "cli"}, [2]string{no, no}},
		"another's ID token":                 {"JWT", claims{"aud": both, "azp": "wiki", "typ": "ID"}, [2]string{no, no}},
		"another's by client_id":             {"JWT", claims{"client_id": "wiki"}, [2]string{no, no}},
		"another's for itself":               {"JWT", claims{"aud": "wiki"}, [2]string{no, no}},
		"another's for the listed audience":  {"JWT", claims{"aud": "cli", "azp": "wiki"}, [2]string{no, no}},
		"another's access token of Keycloak": {"JWT", claims{"azp": "wiki", "typ": "Bearer"}, [2]string{no, no}},
		"another's token for DPoP":           {"JWT", claims{"azp": "wiki", "typ": "DPoP"}, [2]string{no, no}},
		"another's access token of RFC 9068": {"at+jwt", claims{"client_id": "wiki"}, [2]string{no, no}},
		"another's with the full media type": {"application/AT+JWT", claims{"client_id": "wiki"}, [2]string{no, no}},
		"azp comes before client_id":         {"at+jwt", claims{"azp": "wiki", "client_id": "holdfast"}, [2]string{no, no}},
		"client_id does not override azp":    {"at+jwt", claims{"azp": "holdfast", "client_id": "wiki"}, [2]string{yes, yes}},
		"an empty azp is absent":             {"at+jwt", claims{"azp": "", "client_id": "holdfast"}, [2]string{yes, yes}},
		"an azp that is no string":           {"at+jwt", claims{"azp": []string{"wiki"}}, [2]string{no, no}},
		"an ID token of no client":           {"JWT", claims{"aud": both}, [2]string{no, no}},
		"an access token of no client":       {"at+jwt", claims{"aud": both}, [2]string{no, no}},
	} {
		token := r.SignAs(test.mediaType, test.claims)
		for i, list := range lists {
			r.cache.issuer.Clients = list
			got := r.verify(token)
			switch {
			case got == ann:
				got = yes
			case !strings.Contains(r.errorFor(token), "the list `clients` of the issuer corp"):
				got = r.errorFor(token)
			}
			if got != test.want[i] {
				t.Errorf("%s with the list %#v: %s, want %s", name, list, got, test.want[i])
			}
		}
	}
}
