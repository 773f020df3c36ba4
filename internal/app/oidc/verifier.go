// Package oidc verifies the ID tokens of OpenID Connect, and maps people to roles. See ADR 0054.
package oidc

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	gooidc "github.com/coreos/go-oidc/v3/oidc"
	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Issuer is an identity provider, with the rules for its people.
type Issuer struct {
	// Alias is the part of full names that identifies the issuer, as in oidc/ALIAS/NAME.
	Alias    string
	URL      string
	Audience string
	// Clients are the further clients whose tokens are accepted.
	Clients []string
	// NameClaim is "email" or "oid" to name people by that claim instead of their subject.
	NameClaim string
	// GroupsClaim is the path to the claim with the groups: one name, unless the claim is nested.
	GroupsClaim []string
	// CombineKinds gives a person the kinds of all matching rules that have the first one's role.
	CombineKinds bool
	// RootCAs verify the issuer's certificate. Nil selects those of the system.
	RootCAs *x509.CertPool
	Rules   []Rule
}

// Rule gives a role to the members of a group, or to the person with a subject.
type Rule struct {
	Group, Subject      string
	Role                registry.Role
	Kinds, KindPrefixes []string
}

// Person is what a valid ID token says, with the role that the rules give.
type Person struct {
	// Token is the token to store. It ends with the ID token.
	Token registry.Token
	// Groups has full names.
	Groups     []string
	IssuedAtMs uint64
}

const (
	// maxClockSkew is how far the issuer's clock may be ahead.
	maxClockSkew = time.Minute
	// maxGroupBytes limits the names of a person's groups, which are stored with each token.
	maxGroupBytes = 16 << 10
	// maxQuotedBytes limits the text of a token that an error quotes.
	maxQuotedBytes = 512
)

// algorithms are the asymmetric ones. With HMAC, whoever has the client's secret could sign.
var algorithms = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512, jose.ES256, jose.ES384, jose.ES512, jose.EdDSA,
}

// Verifier verifies the ID tokens of some issuers. It is safe for concurrent use.
type Verifier struct {
	byURL map[string]*keyCache
}

// NewVerifier returns a verifier, which contacts an issuer only when it needs its keys, and until ctx
// is canceled.
func NewVerifier(ctx context.Context, issuers []Issuer, logger *slog.Logger) *Verifier {
	v := &Verifier{byURL: make(map[string]*keyCache)}
	for _, issuer := range issuers {
		v.byURL[issuer.URL] = newKeyCache(ctx, &issuer, logger)
	}
	return v
}

// IsIDToken reports whether a secret has the form of a JWT, which no other token has.
func IsIDToken(secret string) bool { return strings.Count(secret, ".") == 2 }

// Verify returns the person whom an ID token identifies at a time.
//
// Errors: Unauthenticated, PermissionDenied (no rule matches, or the name is unusable), Overloaded (the
// issuer's keys are unavailable).
func (v *Verifier) Verify(ctx context.Context, idToken string, now time.Time) (Person, error) {
	var unverified struct {
		Issuer string `json:"iss"`
	}
	parsed, err := jwt.ParseSigned(idToken, algorithms)
	if err == nil {
		err = parsed.UnsafeClaimsWithoutVerification(&unverified)
	}
	if err != nil {
		return Person{}, invalid(err)
	}
	if unverified.Issuer == "accounts.google.com" { // go-oidc lets Google, and no other issuer, omit the scheme
		unverified.Issuer = "https://accounts.google.com"
	}
	cache := v.byURL[unverified.Issuer]
	if cache == nil {
		return Person{}, invalid(fmt.Errorf("its issuer %q is not in the leader's --oidc-config", unverified.Issuer))
	}
	keys, err := cache.keysFor(ctx, idToken, parsed.Headers[0].KeyID)
	if err != nil {
		return Person{}, err
	}
	token, err := gooidc.NewVerifier(cache.issuer.URL, keys, &gooidc.Config{
		SkipClientIDCheck:    true, // checkClient checks the audience
		SupportedSigningAlgs: []string{parsed.Headers[0].Algorithm}, Now: func() time.Time { return now },
	}).Verify(ctx, idToken)
	switch {
	case err != nil:
		return Person{}, invalid(err)
	case token.Subject == "" || token.IssuedAt.Unix() <= 0:
		return Person{}, invalid(errors.New("it lacks the claim sub or iat"))
	case token.IssuedAt.After(now.Add(maxClockSkew)): // no revocation would cover it
		return Person{}, invalid(fmt.Errorf("it was issued at %v, which is in the future: check the clocks", token.IssuedAt.UTC()))
	}
	return cache.issuer.admit(token)
}

// admit applies an issuer's settings to a token whose signature and times are valid.
func (i *Issuer) admit(token *gooidc.IDToken) (Person, error) {
	var claims map[string]any
	if err := token.Claims(&claims); err != nil {
		return Person{}, invalid(err)
	}
	if err := i.checkClient(clientOf(token.Audience, claims), token.Audience); err != nil {
		return Person{}, err
	}
	return i.personOf(token, claims)
}

func invalid(why error) error {
	return registry.Errorf(registry.CodeUnauthenticated, registry.Fields{}, "invalid ID token: %s", rules.CutText(why.Error(), maxQuotedBytes))
}

func denied(format string, args ...any) error {
	return registry.Errorf(registry.CodePermissionDenied, registry.Fields{}, format, args...)
}
