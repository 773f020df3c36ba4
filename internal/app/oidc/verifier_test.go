package oidc

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/holdfast-registry/holdfast/internal/testkit/issuertest"
	"github.com/holdfast-registry/holdfast/registry"
)

type claims = issuertest.Claims

// rig is a verifier with its issuer.
type rig struct {
	*issuertest.Issuer
	t        testing.TB
	verifier *Verifier
	cache    *keyCache
}

func newRig(t testing.TB) *rig {
	issuer := issuertest.Start(t)
	verifier := NewVerifier(t.Context(), []Issuer{{
		Alias: "corp", URL: issuer.URL, Audience: issuertest.Audience, GroupsClaim: []string{"groups"}, RootCAs: issuer.RootCAs(),
		Rules: []Rule{
			{Group: "sre", Role: registry.RoleOperator},
			{Subject: "ann", Role: registry.RoleObserver},
			{Group: "finance", Role: registry.RoleApprover, Kinds: []string{"refund"}},
		},
	}}, slog.New(slog.DiscardHandler))
	return &rig{issuer, t, verifier, verifier.byURL[issuer.URL]}
}

// verify describes the person, or returns the code of the error. It repeats a call that has given up on a
// fetch, as on a stalled machine.
func (r *rig) verify(idToken string) string {
	person, err := r.verifier.Verify(r.t.Context(), idToken, time.Now())
	if registry.CodeOf(err) == registry.CodeOverloaded {
		<-r.cache.last.done
		person, err = r.verifier.Verify(r.t.Context(), idToken, time.Now())
	}
	if err != nil {
		return registry.CodeOf(err).String()
	}
	return fmt.Sprint(person.Token.Name, " ", person.Token.Role, " ", person.Token.Kinds, " ", person.Groups)
}

// pass ages the cache, since a server with sockets cannot run in simulated time.
func (r *rig) pass(d time.Duration) {
	r.cache.expires = r.cache.expires.Add(-d)
	r.cache.last.began = r.cache.last.began.Add(-d)
}

func (r *rig) want(what, idToken, result string, fetches int64) {
	r.t.Helper()
	if got := r.verify(idToken); got != result || r.Fetches.Load() != fetches {
		r.t.Errorf("%s: %s after %d fetches, want %s after %d", what, got, r.Fetches.Load(), result, fetches)
	}
}

const ann = "oidc/corp/ann observer [] []"

func TestVerify_FirstExactRuleWins(t *testing.T) {
	r := newRig(t)
	longest := strings.Repeat("x", 255-len("oidc/corp/"))
	for name, test := range map[string]struct {
		claims claims
		want   string
	}{
		"a subject":              {nil, ann},
		"a subject before group": {claims{"groups": []string{"finance"}}, "oidc/corp/ann observer [] [group/corp/finance]"},
		"a group before subject": {claims{"groups": []string{"sre", "a/b", "sre"}}, "oidc/corp/ann operator [] [group/corp/a/b group/corp/sre]"},
		"one group as a string":  {claims{"sub": "bob", "groups": "finance"}, "oidc/corp/bob approver [refund] [group/corp/finance]"},
		"several audiences":      {claims{"aud": []string{"other", issuertest.Audience}, "azp": issuertest.Audience}, ann},
		"no rule":                {claims{"sub": "bob"}, "PermissionDenied"},
		"similar names":          {claims{"sub": "Ann", "groups": []string{"SRE", "sre2", "/sre"}}, "PermissionDenied"},
		"empty and odd groups":   {claims{"sub": "bob", "groups": []any{"", 1, nil, []string{"sre"}}}, "PermissionDenied"},
		"the longest name":       {claims{"sub": longest, "groups": "sre"}, "oidc/corp/" + longest + " operator [] [group/corp/sre]"},
		"a longer name":          {claims{"sub": longest + "x", "groups": "sre"}, "PermissionDenied"},
		"a line break":           {claims{"sub": "a\nb", "groups": "sre"}, "PermissionDenied"},
		"too many groups":        {claims{"groups": strings.Repeat("x", maxGroupBytes+1)}, "PermissionDenied"},
	} {
		r.want(name, r.Sign(test.claims), test.want, 1)
	}
}

func TestVerify_OnlyGoogleMayOmitTheScheme(t *testing.T) {
	r := newRig(t)
	r.want("fetching the keys", r.Sign(nil), ann, 1)
	r.want("another issuer", r.Sign(claims{"iss": strings.TrimPrefix(r.URL, "https://")}), "Unauthenticated", 1)
	withoutScheme := r.Sign(claims{"iss": "accounts.google.com"})
	r.want("Google is not configured", withoutScheme, "Unauthenticated", 1)

	// The cached keys stand in for Google's, and the canceled context prevents a fetch.
	const google = "https://accounts.google.com"
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	r.cache.running, r.cache.issuer.URL = canceled, google
	r.verifier.byURL[google] = r.cache
	r.want("with the scheme", r.Sign(claims{"iss": google}), ann, 1)
	r.want("without it", withoutScheme, ann, 1)
}

func TestVerify_EmailMustBeVerified(t *testing.T) {
	r := newRig(t)
	r.cache.issuer.NameClaim = "email"
	const named = "oidc/corp/ann@example.com observer [] []"
	for verified, want := range map[any]string{true: named, "true": named, false: "PermissionDenied", "false": "PermissionDenied", nil: "PermissionDenied"} {
		r.want(fmt.Sprintf("%#v", verified), r.Sign(claims{"email": "ann@example.com", "email_verified": verified}), want, 1)
	}
	r.want("no address", r.Sign(claims{"email_verified": true}), "PermissionDenied", 1)
	r.want("a list as the flag", r.Sign(claims{"email": "ann@example.com", "email_verified": []bool{true}}), "PermissionDenied", 1)
}

func TestKeys_FetchedHourlyAndAtMostOnceAMinute(t *testing.T) {
	r := newRig(t)
	old := r.Sign(nil)
	r.want("the first token", old, ann, 1)
	r.Rotate()
	r.want("a new key, within the minute", r.Sign(nil), "Unauthenticated", 1)
	r.pass(fetchInterval)
	r.want("the withdrawn key, before a fetch", old, ann, 1)
	r.want("the new key", r.Sign(nil), ann, 2)
	r.want("the withdrawn key", old, "Unauthenticated", 2)

	r.pass(fetchInterval)
	for range 20 {
		r.want("a forgery", r.SignWith(jose.ES256, issuertest.NewKey(t), nil), "Unauthenticated", 3)
	}

	old = r.Sign(nil)
	r.Rotate()
	r.pass(maxKeyAge)
	r.want("a key that was withdrawn an hour ago", old, "Unauthenticated", 4)
}

func TestKeys_UnknownKeyIDIsRetryableUntilTheNextFetch(t *testing.T) {
	r := newRig(t)
	r.want("the first token", r.Sign(nil), ann, 1)
	unknown := r.SignWith(jose.ES256, jose.JSONWebKey{Key: issuertest.NewKey(t), KeyID: "next"}, nil)
	r.want("within the minute", unknown, "Overloaded", 1)
	// A call that has given up on its fetch proves nothing, so a stalled machine needs another round.
	for range 10 {
		r.pass(fetchInterval)
		if r.verify(unknown) == "Unauthenticated" {
			return
		}
	}
	t.Error("a fresh fetch does not rule the key out")
}

func TestKeys_FailingIssuerGivesARetryableError(t *testing.T) {
	plain := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a request without TLS") }))
	defer plain.Close()
	for name, fault := range map[string]http.HandlerFunc{
		"an error":           func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) },
		"a login page":       func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<html>") },
		"a redirect to HTTP": func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, plain.URL, http.StatusFound) },
		"keys over HTTP": func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprintf(w, `{"issuer":"https://%s","jwks_uri":%q}`, r.Host, plain.URL)
		},
		"an endless response": func(w http.ResponseWriter, _ *http.Request) {
			for err := error(nil); err == nil; {
				_, err = w.Write(make([]byte, 1<<16))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.want("before the failure", r.Sign(nil), ann, 1)
			r.Fault.Store(&fault)
			r.pass(fetchInterval)
			r.want("an unknown key", r.SignWith(jose.ES256, issuertest.NewKey(t), nil), "Overloaded", 2)
			r.want("a cached key", r.Sign(nil), ann, 2)
			r.pass(maxKeyAge)
			r.want("an expired key", r.Sign(nil), "Overloaded", 3)
			r.Fault.Store(nil)
			r.want("within the minute", r.Sign(nil), "Overloaded", 3)
			r.pass(fetchInterval)
			r.want("after the failure", r.Sign(nil), ann, 4)
		})
	}
}

func FuzzVerify(f *testing.F) {
	r := newRig(f)
	valid := r.Sign(nil)
	f.Add(valid)
	f.Add("eyJhbGciOiJub25lIn0.e30.")
	f.Add("..")
	f.Fuzz(func(t *testing.T, idToken string) {
		// Each process of the fuzzer has an issuer of its own, so a mutation is at best another spelling.
		if person, err := r.verifier.Verify(t.Context(), idToken, time.Now()); err == nil && person.Token.Name != "oidc/corp/ann" {
			t.Errorf("%q is accepted as %s", idToken, person.Token.Name)
		}
	})
}
