package oidc

import (
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// This file decides which clients' tokens sign in. The claim aud is not enough, because Keycloak
// adds our client to the audience of the access tokens that it issues to other applications.

// clientOf returns the client to which a token was issued, or "" if the token does not say.
func clientOf(audiences []string, claims map[string]any) string {
	for _, name := range []string{"azp", "client_id"} {
		if claim := claims[name]; claim != nil && claim != "" {
			client, _ := claim.(string)
			return client
		}
	}
	if len(audiences) == 1 {
		return audiences[0]
	}
	return ""
}

// trusts reports whether a client is our own, or is listed.
func (i *Issuer) trusts(client string) bool {
	return client == i.Audience || slices.Contains(i.Clients, client)
}

// checkClient rejects a token that is meant for another application.
func (i *Issuer) checkClient(client string, audiences []string) error {
	var why string
	switch {
	case !slices.ContainsFunc(audiences, i.trusts):
		why = fmt.Sprintf("it is for the audience %q, and not for %q", audiences, i.Audience)
	case i.trusts(client):
		return nil
	case client == "":
		why = "it names no client, which the provider must put into the claim azp or client_id"
	default:
		why = fmt.Sprintf("it was issued to the client %q", client)
	}
	// A long claim must not displace the advice.
	return invalid(fmt.Errorf("%s: use an ID token of the client %q, or ask an operator to add yours to the list `clients` of the issuer %s in --oidc-config",
		rules.CutText(why, maxQuotedBytes/2), i.Audience, i.Alias))
}
