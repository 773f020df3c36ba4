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

	"github.com/holdfast-registry/holdfast/registry"
)

// spoiling is the way in which the payment service fails a request.
type spoiling string

const (
	answerLost spoiling = "the answer was lost"
	answerLate spoiling = "the answer came late"
	answer500  spoiling = "the answer was 500"
)

var spoilings = []spoiling{answerLost, answerLate, answer500}

const (
	// One in spoilEvery first requests of a job is spoiled. Later ones never are, so that a
	// program with few attempts still gets through.
	spoilEvery = 8
	lateBy     = 5 * time.Second
	// maxRequestBytes bounds a request to the payment service, and a message with reports.
	maxRequestBytes = 1 << 20
)

// paymentService remembers the keys of one round.
type paymentService struct {
	// random is nil if no answer is spoiled.
	random *rand.Rand
	// ids has the number of the payment under each name and key. asked has the jobs.
	ids   map[[2]string]int
	asked map[string]bool
	count int
}

func newPaymentService(random *rand.Rand) *paymentService {
	return &paymentService{random: random, ids: make(map[[2]string]int), asked: make(map[string]bool)}
}

// pay decides a request, and returns the number of its payment.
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

// readPayment takes the job from the address or from a JSON body, so that a client for a real
// service needs little change.
func readPayment(r *http.Request) (*payment, error) {
	text, err := io.ReadAll(io.LimitReader(r.Body, maxRequestBytes+1))
	if err != nil || len(text) > maxRequestBytes {
		return nil, fmt.Errorf("the body is broken off, or has more than %d bytes", maxRequestBytes)
	}
	var body struct{ Job string }
	_ = json.Unmarshal(text, &body) // any other body is as good as none
	p := &payment{job: cmp.Or(r.URL.Query().Get("job"), body.Job), name: r.PathValue("name"), key: r.Header.Get("Idempotency-Key")}
	switch {
	case r.Method == http.MethodGet || r.Method == http.MethodHead:
		return nil, fmt.Errorf("%s pays nothing: use POST", r.Method)
	case p.job == "":
		return nil, errors.New(`name the job: add ?job=ID to the address, or send JSON with the member "job"`)
	case max(len(p.job), len(p.name), len(p.key)) > registry.MaxStringBytes:
		return nil, fmt.Errorf("job, path and key have at most %d bytes each", registry.MaxStringBytes)
	}
	return p, nil
}

func answerPayment(w http.ResponseWriter, r *http.Request, spoiled spoiling, id int) {
	switch spoiled {
	case answer500:
		http.Error(w, "nothing was paid: try again", http.StatusInternalServerError)
		return
	case answerLost:
		panic(http.ErrAbortHandler) // closes the connection
	case answerLate:
		select {
		case <-time.After(lateBy):
		case <-r.Context().Done():
		}
	}
	w.Header().Set("Content-Type", "application/json")
	fmt.Fprintf(w, "{\"id\":\"payment-%d\"}\n", id)
}
