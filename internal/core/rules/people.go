package rules

import (
	"regexp"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// The limits of people who sign in with an ID token. Spec A27.
const (
	// PersonTokenMs is the longest that a person's stored token lasts.
	PersonTokenMs = 15 * 60 * 1000
	// MaxIDTokenAgeMs is how long an ID token is accepted after it was issued, whenever it expires.
	MaxIDTokenAgeMs = 7 * 24 * 60 * 60 * 1000
	// maxPersonBytes is the longest name of a caller that a log entry can hold.
	maxPersonBytes = 255
)

// The prefixes of the full names of people and groups, which the issuer's alias follows.
const (
	PersonPrefix = "oidc/"
	GroupPrefix  = "group/"
)

var personName = regexp.MustCompile(`^oidc/[^/]+/.+$`)

// IsPerson reports whether a caller, which may be nil, has signed in with an ID token.
func IsPerson(caller *registry.Caller) bool {
	return caller != nil && strings.HasPrefix(caller.Name, PersonPrefix)
}

// ValidatePerson checks the full name of a person.
func ValidatePerson(name string) error {
	if err := validateName("person", name, maxPersonBytes); err != nil {
		return err
	}
	if !personName.MatchString(name) {
		return invalid("person", "%q is not the full name of a person: write oidc/ALIAS/NAME, as `holdfast token list` shows it", name)
	}
	return nil
}

// ErrSignInLost returns the error for a call whose person's stored token is gone. Further sign-ins of
// the person replace stored tokens, so the ID token may well be valid. The error is retryable, since
// the next call verifies the ID token again.
func ErrSignInLost() *registry.Error {
	return registry.Errorf(registry.CodeOverloaded, registry.Fields{Field: fieldSignIn},
		"the sign-in ended during the call, as happens when one person uses many ID tokens at once: try again")
}

const fieldSignIn = "sign_in"

// TokenEnded reports whether a write was rejected because its caller's token has expired or is gone.
func TokenEnded(err error) bool {
	code := registry.CodeOf(err)
	return code == registry.CodeUnauthenticated || code == registry.CodeOverloaded && registry.AsError(err).Fields.Field == fieldSignIn
}
