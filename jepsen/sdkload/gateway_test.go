//go:build slow

package sdkload

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"
)

// testGateway is a gateway to a node that reports the calls that reach it.
type testGateway struct {
	*gateway
	arrived   chan string
	delivered chan lease
}

func newTestGateway(t *testing.T) testGateway {
	g := testGateway{arrived: make(chan string, 10), delivered: make(chan lease, 10)}
	node := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { g.arrived <- path.Base(r.URL.Path) }))
	t.Cleanup(node.Close)
	g.gateway = newGateway(1, func(int) (string, error) { return node.Listener.Addr().String(), nil }, func(_ string, of lease) { g.delivered <- of })
	t.Cleanup(g.close)
	return g
}

func (g testGateway) post(ctx context.Context, call string) error {
	body := strings.NewReader(`{"attempts": [{"lease": {"job_id": "j", "fencing_token": 7}}]}`)
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, g.servers[0].URL+"/api/v1/"+call, body)
	if err != nil {
		return err
	}
	response, err := g.servers[0].Client().Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	_, err = io.Copy(io.Discard, response.Body)
	return err
}

func TestGateway_DeliversAWriteWhoseSenderGaveUp(t *testing.T) {
	g := newTestGateway(t)
	cut := g.partitionAt("FinishJobs")
	if err := g.post(t.Context(), "AdvanceJobs"); err != nil || <-g.arrived != "AdvanceJobs" {
		t.Fatalf("a call before the partition: %v", err)
	}
	sender, giveUp := context.WithCancel(t.Context())
	go func() {
		<-cut.began
		giveUp()
	}()
	if err := g.post(sender, "FinishJobs"); err == nil || len(g.arrived) > 0 {
		t.Fatal("the write has passed the partition")
	}
	g.heal()
	if call, of := <-g.arrived, <-g.delivered; call != "FinishJobs" || of != (lease{"j", 7}) || cut.first != of {
		t.Errorf("%s of %v has arrived, and the partition began with %v", call, of, cut.first)
	}
}

func TestGateway_DropsAResponseAfterTheCall(t *testing.T) {
	g := newTestGateway(t)
	g.lossPercent.Store(100)
	if err := g.post(t.Context(), "SubmitJobs"); err == nil || len(g.arrived) != 1 {
		t.Errorf("%d calls have arrived, and the sender got %v", len(g.arrived), err)
	}
}
