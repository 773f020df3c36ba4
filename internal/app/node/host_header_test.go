package node_test

import (
	"net/http"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/transport/httpapi"
)

func TestTheHostHeaderIsCaseInsensitive(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1, withHTTP)
	url := "http://" + c.Nodes[c.AwaitLeader()].HTTPAddr() + httpapi.Prefix + "WorkCounts"
	if response, body := send(t, http.MethodPost, url, "{}", "Host", "LocalHost:8400"); response.StatusCode != http.StatusOK {
		t.Errorf("%s: %s", response.Status, body)
	}
}
