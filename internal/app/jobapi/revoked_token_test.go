package jobapi_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func createAppToken(t *testing.T, operator *client.Client) (secret string, revoke func()) {
	secret, token, err := operator.CreateToken(t.Context(), registry.TokenRequest{Name: "web", Role: registry.RoleApp, TTLMs: 3_600_000})
	check(t, err)
	return secret, func() { check(t, operator.RevokeToken(t.Context(), token.ID)) }
}

// The calls go through a follower, which forwards all but ReadStream.
func TestRevokedToken_WaitEndsAsOnATimeout(t *testing.T) {
	shared, operator, _ := startWithTLS(t)
	shared.token, _ = createAppToken(t, operator)
	const budget = `, "budget": {"tokens": 10}, "wait_for_budget": true`
	const unfinished = `{"state": "running", "result": null}`
	finish := func(x attempt, _ string) { x.finish(`"result": "secret"`) }
	round := 0
	for method, test := range map[string]struct {
		// fields is a format for the ID of a running job.
		fields string
		// write produces what the call waits for.
		write func(x attempt, id string)
		want  string
	}{
		"AwaitJob":   {`"job_id": %q`, finish, unfinished},
		"AwaitJobs":  {`"job_ids": [%q]`, finish, `{"outcomes": []}`},
		"SubmitJobs": {`"jobs": [{"kind": "job", "id": %q` + budget + `}]`, finish, `{"jobs": [` + unfinished + `]}`},
		"ReadStream": {`"job_id": %q, "stream": "s"`, func(x attempt, _ string) {
			x.api.call("WriteStreams", `{"writes": [{"lease": %s, "sequence": 1, "texts": [{"stream": "s", "source": "a", "text": "secret"}]}]}`, x.at("lease"))
		}, `{"state": "running", "chunks": []}`},
		"AwaitPermits": {`"process_id": %q`, func(x attempt, id string) {
			x.advance(`"waits": [{"path": "secret", "permit": {"run": 1, "estimate": {"tokens": 11}}}]`)
			x.api.call("RaiseBudget", `{"process_id": %q, "add": {"tokens": 5}, "request_id": "r"}`, id)
		}, `{"paths": []}`},
		"PollJobs": {`"worker": {"id": "other", "kinds": [%q]}, "poll_id": "p", "limit": 1, "lease_ms": 60000`, func(x attempt, id string) {
			x.api.call("SubmitJobs", `{"jobs": [{"kind": %q}]}`, id)
		}, `{"attempts": []}`},
	} {
		t.Run(method, func(t *testing.T) {
			a := *shared
			a.t = t
			// Nothing shows that a call has begun to wait, so repeat a round in which the revocation came first.
			nodetest.Eventually(t, "the call is waiting when its token is revoked", func() error {
				round++
				id := fmt.Sprint("j", round)
				a.submit(id, budget)
				x := a.pollForPermits()
				secret, revoke := createAppToken(t, operator)
				waiter := a
				waiter.token = secret
				response := make(chan []byte, 1)
				go func() {
					text, _ := waiter.post(t.Context(), method, fmt.Sprintf(`{"wait_ms": %d, `+test.fields+`}`, registry.MaxPermitWaitMs, id))
					response <- text
				}()
				waiter.get(id)
				revoke()
				test.write(x, id)
				got := reply{t, decode(t, string(<-response))}
				if got.at("code").value == "Unauthenticated" {
					return errors.New(got.String())
				}
				got.has(`{"code": null}`).has("%s", test.want)
				return nil
			})
		})
	}
}

func TestRevokedToken_WatchGetsNoLaterEvent(t *testing.T) {
	a, operator, ca := startWithTLS(t)
	secret, revoke := createAppToken(t, operator)
	watcher, err := client.Dial(a.nodes.Addrs(), client.WithTLS(client.TLSFiles{CA: ca}), client.WithToken(secret))
	check(t, err)
	defer watcher.Close()
	_, err = work.Submit(t.Context(), operator, "job", nil, work.ID("j"))
	check(t, err)
	check(t, work.Signal(t.Context(), operator, "j", "before", nil))
	watch := watcher.WatchEvents(registry.EventWatch{ProcessID: "j"})
	_, err = watch.Next(t.Context())
	check(t, err)

	revoke()
	check(t, work.Signal(t.Context(), operator, "j", "after", nil))
	if event, err := watch.Next(t.Context()); !errors.Is(err, registry.ErrUnauthenticated) {
		t.Errorf("got %+v, %v, want Unauthenticated", event, err)
	}
}
