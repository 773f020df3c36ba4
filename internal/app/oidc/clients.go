package oidc

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/go-jose/go-jose/v4"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// This file decides which clients' tokens sign in. The claim aud is not enough, because Keycloak
// adds our client to the audience of the access tokens that it issues to other applications.

// maxWarnedClients limits the clients that a verifier warns about, and therefore remembers.
const maxWarnedClients = 100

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

// isAccessToken reports whether a token has Keycloak's mark of an access token, or that of RFC 9068.
func isAccessToken(header jose.Header, claims map[string]any) bool {
	keycloakType, _ := claims["typ"].(string)
	mediaType, _ := header.ExtraHeaders[jose.HeaderType].(string)
	return slices.Contains([]string{"bearer", "dpop"}, strings.ToLower(keycloakType)) ||
		slices.Contains([]string{"at+jwt", "application/at+jwt"}, strings.ToLower(mediaType))
}

// trusts reports whether a client is our own, or is listed.
func (i *Issuer) trusts(client string) bool {
	return client == i.Audience || slices.Contains(i.Clients, client)
}

// checkClient rejects a token that is meant for another application.
func (i *Issuer) checkClient(client string, audiences []string, accessToken bool) error {
	var why string
	switch {
	case !slices.ContainsFunc(audiences, i.trusts):
		why = fmt.Sprintf("it is for the audience %q, and not for %q", audiences, i.Audience)
	case i.trusts(client):
		return nil
	case i.Clients == nil && !accessToken:
		return nil // without a list, any client's ID token for our audience is accepted
	case client == "":
		why = "it names no client, which the provider must put into the claim azp or client_id"
	case accessToken:
		why = fmt.Sprintf("it is an access token of the client %q", client)
	default:
		why = fmt.Sprintf("it was issued to the client %q", client)
	}
	// A long claim must not displace the advice.
	return invalid(fmt.Errorf("%s: use an ID token of the client %q, or ask an operator to add yours to the list `clients` of the issuer %s in --oidc-config",
		rules.CutText(why, maxQuotedBytes/2), i.Audience, i.Alias))
}

// clientWarnings warns once about each client that signs in only because its issuer has no list.
type clientWarnings struct {
	logger *slog.Logger

	mu     sync.Mutex
	warned []issuerClient
}

type issuerClient struct{ alias, client string }

func (w *clientWarnings) warnOnce(alias, client string) {
	key := issuerClient{alias, strings.Clone(rules.CutText(client, maxQuotedBytes))}
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.warned) >= maxWarnedClients || slices.Contains(w.warned, key) {
		return
	}
	w.warned = append(w.warned, key)
	w.logger.Warn("accepted the ID token of another client; set the issuer's list `clients` in --oidc-config to choose which clients sign in",
		"issuer", key.alias, "client", key.client)
}
