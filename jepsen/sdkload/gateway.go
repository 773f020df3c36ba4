package sdkload

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// fencedCalls are the calls of the job API with which an attempt changes its job.
var fencedCalls = []string{"AdvanceJobs", "FinishJobs", "WriteStreams"}

// lateWriteTimeout bounds a write whose sender may be gone.
const lateWriteTimeout = 5 * time.Second

var errDropped = errors.New("the gateway has dropped the response")

// lease identifies an attempt.
type lease struct {
	job   string
	token uint64
}

// gateway is the network between one program and the nodes: an HTTP proxy with an address for
// each node. Unlike a TCP proxy, it can begin a partition at a chosen write, and delivers that
// write in the end even if its sender has given up.
type gateway struct {
	servers   []*httptest.Server
	transport *http.Transport
	// lossPercent is the share of responses that are dropped after their request took effect.
	lossPercent atomic.Int32
	// delivering is called before each write that a partition has held back.
	delivering func(call string, of lease)

	mu        sync.Mutex
	partition *partition
}

// partition holds back all requests, from the first one with a certain call.
type partition struct {
	call string
	// began is closed at that request, which is from the attempt first.
	began  chan struct{}
	first  lease
	healed chan struct{}
}

// newGateway starts a gateway to count nodes. node returns the current HTTP address of one.
func newGateway(count int, node func(i int) (string, error), delivering func(string, lease)) *gateway {
	g := &gateway{transport: &http.Transport{MaxIdleConnsPerHost: 16}, delivering: delivering}
	for i := range count {
		g.servers = append(g.servers, httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			addr, err := node(i)
			if err != nil {
				panic(http.ErrAbortHandler)
			}
			g.serve(w, r, addr)
		})))
	}
	return g
}

// env returns the variable that points an SDK at the gateway.
func (g *gateway) env() string {
	var urls []string
	for _, server := range g.servers {
		urls = append(urls, server.URL)
	}
	return "HOLDFAST_HTTP=" + strings.Join(urls, ",")
}

func (g *gateway) close() {
	for _, server := range g.servers {
		server.CloseClientConnections()
		server.Close()
	}
	g.transport.CloseIdleConnections()
}

// partitionAt prepares a partition that begins with the next request of a fenced call. The caller
// must heal it.
func (g *gateway) partitionAt(call string) *partition {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.partition = &partition{call: call, began: make(chan struct{}), healed: make(chan struct{})}
	return g.partition
}

func (g *gateway) heal() {
	g.mu.Lock()
	defer g.mu.Unlock()
	close(g.partition.healed)
	g.partition = nil
}

// holder returns the partition that holds a request back, or nil.
func (g *gateway) holder(call string, leases []lease) *partition {
	g.mu.Lock()
	defer g.mu.Unlock()
	p := g.partition
	if p == nil || p.first != (lease{}) {
		return p
	}
	if call != p.call || len(leases) == 0 {
		return nil
	}
	p.first = leases[0]
	close(p.began)
	return p
}

func (g *gateway) serve(w http.ResponseWriter, r *http.Request, node string) {
	call := path.Base(r.URL.Path)
	var leases []lease
	if slices.Contains(fencedCalls, call) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			panic(http.ErrAbortHandler)
		}
		r.Body, leases = io.NopCloser(bytes.NewReader(body)), leasesOf(body)
	}
	if p := g.holder(call, leases); p != nil {
		<-p.healed
		if len(leases) > 0 {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), lateWriteTimeout)
			defer cancel()
			r = r.WithContext(ctx)
		}
		for _, of := range leases {
			g.delivering(call, of)
		}
	}
	proxy := httputil.ReverseProxy{
		Transport: g.transport,
		Rewrite:   func(out *httputil.ProxyRequest) { out.SetURL(&url.URL{Scheme: "http", Host: node}) },
		ModifyResponse: func(*http.Response) error {
			if rand.Int32N(100) < g.lossPercent.Load() {
				return errDropped
			}
			return nil
		},
		// A network breaks the connection. It does not respond with a status of its own.
		ErrorHandler: func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
		ErrorLog:     log.New(io.Discard, "", 0),
	}
	proxy.ServeHTTP(w, r)
}

// leasesOf returns the leases in the request of a fenced call.
func leasesOf(body []byte) (leases []lease) {
	type part struct {
		Lease struct {
			Job   string      `json:"job_id"`
			Token json.Number `json:"fencing_token"`
		}
	}
	var request struct{ Attempts, Writes []part }
	_ = json.Unmarshal(body, &request) // the node rejects a malformed request
	for _, p := range slices.Concat(request.Attempts, request.Writes) {
		token, _ := strconv.ParseUint(p.Lease.Token.String(), 10, 64)
		leases = append(leases, lease{p.Lease.Job, token})
	}
	return leases
}
