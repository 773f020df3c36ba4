package node_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding/gzip"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/httpapi"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/work"
)

func TestStreamToken_EveryRoute(t *testing.T) {
	t.Parallel()
	s, ctx := startSecured(t, 1), t.Context()
	c := s.dial(t, 0, s.with(t, "worker", certs.RoleApp))
	job := newStreamer(t, c, "job")
	job.write("out", "text")
	job.finish()
	token := must(work.StreamToken(ctx, c, "job", "out", 0)).Token
	for _, bearer := range []string{"", "not-a-token"} {
		caller := s.raw(t, 0).With(bearer)
		for given, want := range map[string]registry.Code{token: 0, "wrong": registry.CodeUnauthenticated, "": registry.CodeUnauthenticated} {
			body := fmt.Sprintf(`{"job_id":"job","stream":"out","token":%q}`, given)
			chunked := must(http.NewRequestWithContext(ctx, http.MethodPost, caller.URL+httpapi.Prefix+"ReadStream", io.MultiReader(strings.NewReader(body))))
			chunked.Header.Set("Content-Type", "application/json")
			results := map[string]error{
				"gRPC": caller.GRPC(ctx, pb.Jobs_ReadStream_FullMethodName, &pb.ReadStreamRequest{JobId: "job", Stream: "out", Token: given}),
				"POST": caller.HTTP(ctx, "ReadStream", []byte(body)),
			}
			_, results["a chunked POST"] = caller.Do(chunked)
			for _, prefix := range []string{httpapi.Prefix, httpapi.PublicPrefix} {
				_, results[prefix] = caller.Do(must(http.NewRequestWithContext(ctx, http.MethodGet, caller.URL+prefix+"FollowStream?job_id=job&stream=out&token="+given, nil)))
			}
			for route, err := range results {
				wantCode(t, fmt.Sprintf("%s with the header %q and the token %q", route, bearer, given), err, want)
			}
		}
		padding := strings.Repeat(" ", 9000)
		err := caller.HTTP(ctx, "ReadStream", fmt.Appendf(nil, `{"job_id":"job","stream":"out","token":%q}%s`, token, padding))
		wantCode(t, "a large POST", err, registry.CodeUnauthenticated)
		for _, options := range [][]grpc.CallOption{nil, {grpc.UseCompressor(gzip.Name)}} {
			err = caller.GRPC(ctx, pb.Jobs_ReadStream_FullMethodName, &pb.ReadStreamRequest{JobId: "job", Stream: "out", Token: token, Cursor: padding}, options...)
			wantCode(t, "a large gRPC request", err, registry.CodeUnauthenticated)
		}
	}
	page, err := s.dial(t, 0, client.WithTLS(client.TLSFiles{CA: s.file("ca")})).ReadStream(ctx, registry.StreamQuery{ProcessID: "job", Stream: "out", Token: token})
	if err != nil || page.Chunks[0].Text != "text" {
		t.Errorf("the Go client reads %+v, %v", page, err)
	}
	// The node does not receive a large request to its end from a connection without a caller.
	err = s.raw(t, 0).GRPC(ctx, pb.Jobs_ReadStream_FullMethodName, bytes.Repeat([]byte{10, 0}, 8_000_000))
	if _, responded := errors.AsType[*registry.Error](err); err == nil || responded {
		t.Errorf("a request of 16 MB: %v", err)
	}
}

func TestPublicRoute_WithoutCertificates(t *testing.T) {
	t.Parallel()
	const listed = "https://app.example"
	nodes := nodetest.Start(t, 1, func(c *node.Config) {
		withHTTP(c)
		c.StreamOrigins = []string{listed}
	})
	c := dialAll(t, nodes)
	job := newStreamer(t, c, "job")
	job.write("out", "private")
	job.finish()
	const query = "?job_id=job&stream=out"
	token := "&token=" + must(work.StreamToken(t.Context(), c, "job", "out", time.Minute)).Token
	for _, test := range []struct {
		verb, path string
		headers    []string
		status     int
	}{
		{"GET", "FollowStream" + query + token, nil, 200},
		{"GET", "FollowStream" + query + token, []string{"Host", "app.example"}, 200},
		{"GET", "FollowStream" + query + token, []string{"Origin", listed, "Sec-Fetch-Site", "cross-site"}, 200},
		{"GET", "FollowStream" + query + token, []string{"Origin", "https://other.example", "Sec-Fetch-Site", "cross-site"}, 403},
		{"GET", "FollowStream" + query, nil, 401},
		{"GET", "FollowStream" + query + "&token=", nil, 401},
		{"GET", "FollowStream" + query + "&token=" + token, nil, 401},
		{"GET", "FollowStream" + query + "&token=null", nil, 401},
		{"GET", "FollowStream?job_id=job&stream=log" + token, nil, 401},
		{"POST", "FollowStream" + query + token, nil, 405},
		{"POST", "ReadStream" + query + token, nil, 404},
		{"GET", "%2e%2e/%2e%2e/api/v1/FollowStream" + query, nil, 404},
	} {
		response, text := send(t, test.verb, "http://"+nodes.Nodes[0].HTTPAddr()+httpapi.PublicPrefix+test.path, "", test.headers...)
		if response.StatusCode != test.status || strings.Contains(text, "private") != (test.status == 200) {
			t.Errorf("%+v: %s: %s", test, response.Status, text)
		}
	}
}

// TestUnverifiedToken_WithoutALeader also sends the largest body, which the node must read to its end
// for the client to see the response.
func TestUnverifiedToken_WithoutALeader(t *testing.T) {
	t.Parallel()
	s, ctx := startSecuredWithElections(t, 3, time.Hour), t.Context()
	s.Stop(1)
	s.Stop(2)
	caller := s.raw(t, 0).With("perhaps a new token")
	wantCode(t, "gRPC", caller.GRPC(ctx, pb.Jobs_SubmitJobs_FullMethodName, make([]byte, registry.MaxRequestBytes)), registry.CodeNoLeader)
	wantCode(t, "HTTP", caller.HTTP(ctx, "SubmitJobs", make([]byte, 2*registry.MaxRequestBytes)), registry.CodeNoLeader)
}
