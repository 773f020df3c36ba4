package chaos

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// spoiling is a fault that the mock payment service injects into a response.
type spoiling string

const (
	answerLost spoiling = "response lost"
	answerLate spoiling = "response delayed"
	answer500  spoiling = "HTTP 500"
)

var spoilings = []spoiling{answerLost, answerLate, answer500}

const (
	// One in spoilEvery jobs gets a faulty response to its first request. Later requests are never
	// affected, so that a job with few attempts can still complete.
	spoilEvery = 8
	lateBy     = 5 * time.Second
	// maxRequestBytes bounds a request to the payment service, and a batch of reports.
	maxRequestBytes = 1 << 20
)

// paymentService is the mock payment service of one round. It deduplicates by idempotency key.
type paymentService struct {
	// random is nil if no faults are injected.
	random *rand.Rand
	// ids maps name and key to the payment number. asked holds the jobs that have sent a request.
	ids   map[[2]string]int
	asked map[string]bool
	count int
}

func newPaymentService(random *rand.Rand) *paymentService {
	return &paymentService{random: random, ids: make(map[[2]string]int), asked: make(map[string]bool)}
}

// pay processes a request and returns its payment number.
func (s *paymentService) pay(p *payment) (id int) {
	if !s.asked[p.job] && s.random != nil && s.random.IntN(spoilEvery) == 0 {
		p.spoiled = spoilings[s.random.IntN(len(spoilings))]
	}
	s.asked[p.job] = true
	key := [2]string{p.name, p.key}
	if p.spoiled == answer500 || p.key != "" && s.ids[key] != 0 {
		return s.ids[key]
	}
	s.count++
	p.done, s.ids[key] = true, s.count
	return s.count
}

// readPayment reads the job ID from the query or a JSON body, so that the client of a real service
// needs few changes.
func readPayment(r *http.Request) (*payment, error) {
	text, err := io.ReadAll(io.LimitReader(r.Body, maxRequestBytes+1))
	if err != nil || len(text) > maxRequestBytes {
		return nil, fmt.Errorf("request body is truncated or larger than %d bytes", maxRequestBytes)
	}
	var body struct{ Job string }
	_ = json.Unmarshal(text, &body) // a body that is not JSON is ignored
	p := &payment{job: cmp.Or(r.URL.Query().Get("job"), body.Job), name: r.PathValue("name"), key: r.Header.Get("Idempotency-Key")}
	switch {
	case r.Method == http.MethodGet || r.Method == http.MethodHead:
		return nil, fmt.Errorf("%s does not make a payment: use POST", r.Method)
	case p.job == "":
		return nil, errors.New(`missing job ID: add ?job=ID to the URL, or send JSON with a "job" field`)
	case max(len(p.job), len(p.name), len(p.key)) > registry.MaxStringBytes:
		return nil, fmt.Errorf("job, path and key must be at most %d bytes each", registry.MaxStringBytes)
	}
	return p, nil
}

func answerPayment(w http.ResponseWriter, r *http.Request, spoiled spoiling, id int) {
	switch spoiled {
	case answer500:
		http.Error(w, "injected failure: no payment was made; retry the request", http.StatusInternalServerError)
		return
	case answerLost:
		panic(http.ErrAbortHandler) // closes the connection
	case answerLate:
		retry.Sleep(r.Context(), lateBy)
	}
	w.Header().Set("Content-Type", "application/json")
	fmt.Fprintf(w, "{\"id\":\"payment-%d\"}\n", id)
}
