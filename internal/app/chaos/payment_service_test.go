//go:build slow

package chaos

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestThePaymentServiceRemembersKeysAndSpoilsFirstAnswersOnly(t *testing.T) {
	seed := rand.Uint64()
	t.Log("seed", seed)
	service, seen := newPaymentService(rand.New(rand.NewPCG(seed, 0))), make(map[spoiling]bool)
	for i := range 1000 {
		first := payment{job: fmt.Sprint(i), key: fmt.Sprint(i)}
		second := first
		id, again := service.pay(&first), service.pay(&second)
		seen[first.spoiled] = true
		if refused := first.spoiled == answer500; first.done == refused || second.done != refused || !refused && id != again || second.spoiled != "" {
			t.Fatalf("%+v as %d, then %+v as %d", first, id, second, again)
		}
	}
	if len(seen) != 1+len(spoilings) {
		t.Errorf("the answers were %v", seen)
	}
}

func TestAPaymentNamesItsJob(t *testing.T) {
	for _, c := range []struct{ method, target, body, job string }{
		{http.MethodPost, "/?job=a%2Fb", "amount=1", "a/b"},
		{http.MethodPut, "/", `{"job": "c", "cents": 1}`, "c"},
		{http.MethodPost, "/", `{"cents": 1}`, ""},
		{http.MethodGet, "/?job=a", "", ""},
		{http.MethodPost, "/?job=a", strings.Repeat("x", maxRequestBytes+1), ""},
	} {
		p, err := readPayment(httptest.NewRequest(c.method, c.target, strings.NewReader(c.body)))
		if (err != nil) != (c.job == "") || err == nil && p.job != c.job {
			t.Errorf("%s %s: %+v, %v", c.method, c.target, p, err)
		}
	}
}
