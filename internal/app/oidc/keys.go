package oidc

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	gooidc "github.com/coreos/go-oidc/v3/oidc"
	"github.com/go-jose/go-jose/v4"

	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// maxKeyAge bounds how long a key is trusted after its issuer has withdrawn it.
	maxKeyAge = time.Hour
	// fetchInterval keeps callers with bad signatures from flooding the issuer.
	fetchInterval = time.Minute
	fetchTimeout  = 10 * time.Second
	// fetchWait is how long a call waits for a fetch. It is shorter than the attempt timeout of clients.
	fetchWait        = 2 * time.Second
	maxResponseBytes = 1 << 20
)

// keyCache holds the signing keys of one issuer.
type keyCache struct {
	issuer *Issuer
	client *http.Client
	logger *slog.Logger
	// running ends the fetch, which outlasts the call that has started it.
	running context.Context

	mu      sync.Mutex
	keys    *keySet
	expires time.Time
	last    *fetch
}

// keySet is what one fetch has found.
type keySet struct {
	gooidc.StaticKeySet
	ids []string
}

// fetch is one attempt to get the keys. keys and err may be read once done is closed.
type fetch struct {
	began time.Time
	done  chan struct{}
	keys  *keySet
	err   error
}

func newKeyCache(ctx context.Context, issuer *Issuer, logger *slog.Logger) *keyCache {
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: &tls.Config{RootCAs: issuer.RootCAs}, DisableKeepAlives: true}
	return &keyCache{issuer: issuer, client: &http.Client{Transport: httpsOnly{transport}}, logger: logger, running: ctx}
}

// keysFor returns current keys that verify the signature of an ID token.
func (c *keyCache) keysFor(ctx context.Context, idToken, keyID string) (gooidc.KeySet, error) {
	if keys := c.verifying(ctx, idToken); keys != nil {
		return keys, nil
	}
	// The issuer may have a new key.
	began := time.Now()
	last := c.refresh()
	select {
	case <-last.done:
	case <-time.After(fetchWait):
		return nil, c.unavailable()
	}
	if keys := c.verifying(ctx, idToken); keys != nil {
		return keys, nil
	}
	// A client gives up after Unauthenticated, so an earlier fetch must not rule out a key that it lacks.
	if last.err != nil || last.began.Before(began) && keyID != "" && !slices.Contains(last.keys.ids, keyID) {
		return nil, c.unavailable()
	}
	return nil, invalid(errors.New("no key of its issuer verifies its signature"))
}

// verifying returns the cached keys if they are current and verify the signature, and otherwise nil.
func (c *keyCache) verifying(ctx context.Context, idToken string) gooidc.KeySet {
	c.mu.Lock()
	keys, expires := c.keys, c.expires
	c.mu.Unlock()
	if !time.Now().Before(expires) {
		return nil
	}
	if _, err := keys.VerifySignature(ctx, idToken); err != nil {
		return nil
	}
	return keys
}

// unavailable leaves the cause to the log, because the caller is not authenticated. It asks for an early
// retry, since a client gives up at once on a wait that exceeds its deadline.
func (c *keyCache) unavailable() error {
	fields := registry.Fields{Field: "issuer", RetryAfterMs: new(uint64(1000))}
	return registry.Errorf(registry.CodeOverloaded, fields, "the leader has yet to fetch the ID token's key from %s: try again for a minute, and then see the leader's log", c.issuer.URL)
}

// refresh starts a fetch, unless the last one is recent, and returns the latest.
func (c *keyCache) refresh() *fetch {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.last == nil || time.Since(c.last.began) >= fetchInterval {
		c.last = &fetch{began: time.Now(), done: make(chan struct{})}
		go c.run(c.last)
	}
	return c.last
}

func (c *keyCache) run(f *fetch) {
	defer close(f.done)
	ctx, cancel := context.WithTimeout(c.running, fetchTimeout)
	defer cancel()
	f.keys, f.err = c.download(ctx)
	if f.err != nil {
		c.logger.Warn("failed to fetch the keys of an identity provider; people may be unable to sign in", "issuer", c.issuer.URL, "error", f.err)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.keys, c.expires = f.keys, f.began.Add(maxKeyAge)
}

func (c *keyCache) download(ctx context.Context) (*keySet, error) {
	provider, err := gooidc.NewProvider(gooidc.ClientContext(ctx, c.client), c.issuer.URL)
	if err != nil {
		return nil, err
	}
	var discovered struct {
		KeysURL string `json:"jwks_uri"`
	}
	if err := provider.Claims(&discovered); err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, discovered.KeysURL, nil)
	if err != nil {
		return nil, err
	}
	response, err := c.client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if response.StatusCode != http.StatusOK || json.NewDecoder(response.Body).Decode(&set) != nil {
		return nil, fmt.Errorf("%s responded with status %s, and no key set", discovered.KeysURL, response.Status)
	}
	return signingKeys(set.Keys), nil
}

// signingKeys skips the keys that it cannot use, as RFC 7517, section 5, advises.
func signingKeys(all []json.RawMessage) *keySet {
	keys := new(keySet)
	for _, text := range all {
		var key jose.JSONWebKey
		if key.UnmarshalJSON(text) == nil && key.IsPublic() && key.Use != "enc" {
			keys.PublicKeys = append(keys.PublicKeys, key.Key)
			keys.ids = append(keys.ids, key.KeyID)
		}
	}
	return keys
}

// httpsOnly applies to redirects and to the URL of the keys too. It also limits the size of responses.
type httpsOnly struct{ next http.RoundTripper }

func (t httpsOnly) RoundTrip(request *http.Request) (*http.Response, error) {
	if request.URL.Scheme != "https" {
		return nil, errors.New("keys are fetched only over HTTPS")
	}
	response, err := t.next.RoundTrip(request)
	if err == nil {
		response.Body = http.MaxBytesReader(nil, response.Body, maxResponseBytes)
	}
	return response, err
}
