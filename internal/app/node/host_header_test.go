package node_test

import (
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/transport/httpapi"
)

func TestHostCheck_OnEveryRoute(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1, func(config *node.Config) {
		withHTTP(config)
		config.HTTPHosts = []string{"LB.example"}
		config.Profiles = http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	})
	url := "http://" + c.Nodes[c.AwaitLeader()].HTTPAddr()
	for host, allowed := range map[string]bool{
		"LocalHost:8400": true, "192.0.2.1": true, "[::1]:8400": true, must(os.Hostname()): true, "lb.example.:80": true,
		"rebound.example": false, "localhost.rebound.example:8400": false, "sub.lb.example": false,
	} {
		for path, method := range map[string]string{
			httpapi.Prefix + "WorkCounts": http.MethodPost, "/metrics": http.MethodGet, "/debug/pprof/": http.MethodGet, "/ui/": http.MethodGet,
		} {
			response, body := send(t, method, url+path, "{}", "Host", host)
			rejected := response.StatusCode == http.StatusForbidden && strings.Contains(body, "--http-hosts")
			if allowed && response.StatusCode != http.StatusOK || !allowed && !rejected {
				t.Errorf("%s%s: %s: %.200s", host, path, response.Status, body)
			}
		}
		if response, _ := send(t, http.MethodGet, url+"/healthz", "", "Host", host); response.StatusCode != http.StatusOK {
			t.Errorf("%s/healthz: %s", host, response.Status)
		}
	}
}

// In the Compose file, a node advertises the name of its service, and that is not the machine's name.
func TestHostCheck_AllowsTheAdvertisedName(t *testing.T) {
	t.Parallel()
	n, err := node.Start(t.Context(), node.Config{ID: "n4", DataDir: t.TempDir(), Addr: "127.0.0.1:0", HTTPAddr: "127.0.0.1:0", Advertise: "n4.invalid:7400"})
	if err != nil {
		t.Fatal(err)
	}
	defer n.CloseAndWait(t.Context())
	for host, want := range map[string]int{"n4.invalid:8400": http.StatusOK, "n5.invalid:8400": http.StatusForbidden} {
		if response, _ := send(t, http.MethodGet, "http://"+n.HTTPAddr()+"/metrics", "", "Host", host); response.StatusCode != want {
			t.Errorf("%s: %s", host, response.Status)
		}
	}
}
