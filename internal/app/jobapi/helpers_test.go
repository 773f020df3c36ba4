package jobapi_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"reflect"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestMain(m *testing.M) {
	// As in the holdfast binary. A small heap would otherwise be collected all the time.
	debug.SetGCPercent(400)
	os.Exit(paralleltest.Main(m))
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// api calls one node over HTTP, as an SDK does.
type api struct {
	t          *testing.T
	nodes      *nodetest.Cluster
	registry   *client.Client
	http       *http.Client
	url, token string
	// accept is the header Holdfast-Accept.
	accept string
}

// start returns an API that goes through a follower, if the cluster has one.
func start(t *testing.T, size int, change func(*node.Config)) *api {
	return startWith(t, nodetest.StartWithFixedLeader, size, change)
}

func startWith(t *testing.T, startNodes func(testing.TB, int, func(*node.Config)) *nodetest.Cluster, size int, change func(*node.Config)) *api {
	t.Parallel()
	nodes := startNodes(t, size, func(c *node.Config) {
		c.HTTPAddr = "127.0.0.1:0"
		if change != nil {
			change(c)
		}
	})
	c, err := client.Dial(nodes.Addrs())
	check(t, err)
	t.Cleanup(func() { _ = c.Close() })
	a := &api{t: t, nodes: nodes, registry: c, http: &http.Client{Transport: new(http.Transport)}}
	t.Cleanup(func() { a.http.CloseIdleConnections() })
	a.url = "http://" + nodes.Nodes[(nodes.AwaitLeader()+1)%size].HTTPAddr()
	return a
}

func (a *api) post(ctx context.Context, method, body string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, a.url+"/api/v1/"+method, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	if a.token != "" {
		request.Header.Set("Authorization", "Bearer "+a.token)
	}
	if a.accept != "" {
		request.Header.Set("Holdfast-Accept", a.accept)
	}
	response, err := a.http.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	return io.ReadAll(response.Body)
}

// call makes a call, and repeats it during an election. body is a format.
func (a *api) call(method, body string, args ...any) (r reply) {
	a.t.Helper()
	nodetest.Eventually(a.t, method+" reaches a leader", func() error {
		text, err := a.post(a.t.Context(), method, fmt.Sprintf(body, args...))
		check(a.t, err)
		r = reply{a.t, decode(a.t, string(text))}
		code := cmp.Or(r.at("code").value, r.at("statuses", 0, "retry", "code").value)
		if code == "NoLeader" || code == "NotLeader" || code == "OutcomeUnknown" {
			return fmt.Errorf("%s", text)
		}
		return nil
	})
	return r
}

// twice makes a call as if its first response had been lost.
func (a *api) twice(method, body string, args ...any) reply {
	a.t.Helper()
	a.call(method, body, args...)
	return a.call(method, body, args...)
}

func (a *api) submit(id, fields string) {
	a.t.Helper()
	a.call("SubmitJobs", `{"jobs": [{"kind": "job", "id": %q %s}]}`, id, fields).has(`{"jobs": [{"id": %q}]}`, id)
}

func (a *api) get(id string) reply { a.t.Helper(); return a.call("GetJob", `{"job_id": %q}`, id) }

func (a *api) record(id string) registry.ProcessRecord {
	a.t.Helper()
	record, err := a.registry.GetProcess(a.t.Context(), id)
	check(a.t, err)
	return record
}

const worker = `"worker": {"id": "w", "kinds": ["job"]}`

var polls atomic.Int64

// poll waits for one job.
func (a *api) poll() attempt {
	a.t.Helper()
	r := a.call("PollJobs", `{%s, "poll_id": "p%d", "limit": 1, "lease_ms": 600000, "wait_ms": 30000, "repeat": true}`, worker, polls.Add(1))
	r.has(`{"attempts": [{}]}`)
	return attempt{a, r.at("attempts", 0)}
}

type attempt struct {
	api *api
	reply
}

// advance sends the fields of a JobAdvance twice, and returns the second status.
func (x attempt) advance(fields string, args ...any) reply {
	x.t.Helper()
	return x.api.twice("AdvanceJobs", `{"attempts": [{"lease": %s, %s}]}`, x.at("lease"), fmt.Sprintf(fields, args...)).at("statuses", 0)
}

// suspend checks that the waits suspend the job.
func (x attempt) suspend(fields string, args ...any) {
	x.t.Helper()
	x.advance(`"suspend": true, `+fields, args...).has(`{"state": "suspended"}`)
}

func (x attempt) finish(fields string, args ...any) reply {
	x.t.Helper()
	return x.api.twice("FinishJobs", `{"attempts": [{"lease": %s, %s}]}`, x.at("lease"), fmt.Sprintf(fields, args...)).at("statuses", 0)
}

func (x attempt) heartbeat(leaseMs int) reply {
	x.t.Helper()
	return x.api.call("HeartbeatJobs", `{%s, "leases": [%s], "lease_ms": %d}`, worker, x.at("lease"), leaseMs).at("statuses", 0)
}

// reply is a part of a response.
type reply struct {
	t     *testing.T
	value any
}

func decode(t *testing.T, text string) (value any) {
	t.Helper()
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(&value); err != nil {
		t.Fatalf("%v in %.300s", err, text)
	}
	return value
}

func (r reply) String() string {
	text, _ := json.Marshal(r.value)
	return string(bytes.TrimSpace(text))
}

// at follows field names and list indexes. A missing part is null.
func (r reply) at(path ...any) reply {
	for _, step := range path {
		object, _ := r.value.(map[string]any)
		list, _ := r.value.([]any)
		r.value = object[fmt.Sprint(step)]
		if i, ok := step.(int); ok && i < len(list) {
			r.value = list[i]
		}
	}
	return r
}

// has checks the fields that want names, at any depth. null stands for an absent field.
func (r reply) has(want string, args ...any) reply {
	r.t.Helper()
	if want = fmt.Sprintf(want, args...); !matches(r.value, decode(r.t, want)) {
		r.t.Fatalf("got %.1500s\nwant %.1500s", r, want)
	}
	return r
}

func matches(got, want any) bool {
	switch want := want.(type) {
	case map[string]any:
		object, ok := got.(map[string]any)
		for name := range want {
			ok = ok && matches(object[name], want[name])
		}
		return ok
	case []any:
		list, _ := got.([]any)
		ok := len(list) == len(want)
		for i := range want {
			ok = ok && matches(list[i], want[i])
		}
		return ok
	}
	return reflect.DeepEqual(got, want)
}
