package node_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/transport/httpapi"
)

// TestAReusedRequestIDIsRejected goes through HTTP, and so through the gRPC server.
func TestAReusedRequestIDIsRejected(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	c := nodetest.Start(t, 1, withHTTP)
	url := "http://" + c.Nodes[c.AwaitLeader()].HTTPAddr() + httpapi.Prefix
	var opened struct {
		ID string `json:"session_id"`
	}
	if _, text := send(t, "POST", url+"OpenSession", `{}`); json.Unmarshal([]byte(text), &opened) != nil {
		t.Fatal(text)
	}
	const register = `{"register_process":{"registration":{"id":"p","input":{"type":"external"},"disposition":"rerunnable"}}}`
	batch := func(operations string) (*http.Response, string) {
		return send(t, "POST", url+"Batch", fmt.Sprintf(`{"session":{"id":%q,"sequence":1},"operations":[%s]}`, opened.ID, operations))
	}
	for range 2 {
		if response, text := batch(register); response.StatusCode != http.StatusOK {
			t.Fatalf("%s: %s", response.Status, text)
		}
	}
	if response, text := batch(register + "," + register); response.StatusCode != http.StatusBadRequest || !strings.Contains(text, "a different write") {
		t.Errorf("%s: %s", response.Status, text)
	}
}
