// Package providertest is a mock of a model provider with a token rate. It imports nothing of
// Holdfast, so it cannot share a bug with the limiter that it judges.
package providertest

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"time"
)

// Skew is how much earlier than the end of its window a request stops counting. It allows for the
// time between a caller's decision and the arrival of its request.
const Skew = time.Second

// ErrRateLimited is returned when the provider responds with 429.
var ErrRateLimited = errors.New("429 Too Many Requests")

// Provider is an HTTP handler that serves at most Tokens in any sliding Window, less the [Skew].
type Provider struct {
	Tokens uint64
	Window time.Duration

	mu       sync.Mutex
	served   []request
	rejected int
}

type request struct {
	at     time.Time
	tokens uint64
}

// ServeHTTP serves a request for the number of tokens in the query parameter "tokens".
func (p *Provider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	tokens, err := strconv.ParseUint(r.URL.Query().Get("tokens"), 10, 32)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if !p.Admit(tokens) {
		w.WriteHeader(http.StatusTooManyRequests)
	}
}

// Admit is a request without HTTP, for tests in simulated time. It reports whether it was served.
func (p *Provider) Admit(tokens uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	now, used := time.Now(), tokens
	for i := len(p.served) - 1; i >= 0 && now.Sub(p.served[i].at) < p.Window-Skew; i-- {
		used += p.served[i].tokens
	}
	if used > p.Tokens {
		p.rejected++
		return false
	}
	p.served = append(p.served, request{now, tokens})
	return true
}

// Counts returns how many requests were served, and how many got a 429.
func (p *Provider) Counts() (served, rejected int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.served), p.rejected
}

// Utilization returns the share of the rate that was used between the first and the last request.
// It leaves out the tokens of one window, which a caller gets at once and without waiting.
func (p *Provider) Utilization() float64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	var total uint64
	for _, r := range p.served {
		total += r.tokens
	}
	if total <= p.Tokens {
		return 0
	}
	windows := p.served[len(p.served)-1].at.Sub(p.served[0].at).Seconds() / p.Window.Seconds()
	return float64(total-p.Tokens) / (windows * float64(p.Tokens))
}

// Call sends a request to the provider at url.
func Call(ctx context.Context, client *http.Client, url string, tokens uint64) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, fmt.Sprint(url, "?tokens=", tokens), nil)
	if err != nil {
		return err
	}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	switch response.StatusCode {
	case http.StatusOK:
		return nil
	case http.StatusTooManyRequests:
		return ErrRateLimited
	}
	return errors.New(response.Status)
}
