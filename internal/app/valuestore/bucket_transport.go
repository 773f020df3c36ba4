package valuestore

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"
)

// stallTimeout is how long a server may make no progress. Tests shorten it.
var stallTimeout = 10 * time.Second

var errStalled = errors.New("the server stopped responding")

// A guardedTransport cancels a request that makes no progress. A deadline for the whole request
// would not do: a large value may take long, and its pace may be set by a slow client of the node.
type guardedTransport struct{ next http.RoundTripper }

func (t guardedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(req.Context())
	timer := time.AfterFunc(stallTimeout, func() { cancel(errStalled) })
	req = req.WithContext(ctx)
	upload := &requestBody{ReadCloser: req.Body, timer: timer}
	if req.Body != nil && req.Body != http.NoBody {
		req.Body = upload
	}
	resp, err := t.next.RoundTrip(req)
	upload.releaseTimer()
	if err != nil {
		defer cancel(nil)
		return nil, causeOr(ctx, err)
	}
	resp.Body = &responseBody{resp.Body, ctx, cancel, timer}
	// The library reports any 404 as a missing object, even that of a proxy without a route.
	if resp.StatusCode == http.StatusNotFound && !strings.Contains(resp.Header.Get("Content-Type"), "xml") {
		resp.Body.Close()
		return nil, errors.New("404 Not Found, but not from an S3 server")
	}
	return resp, nil
}

func causeOr(ctx context.Context, err error) error {
	if err != nil && err != io.EOF && context.Cause(ctx) == errStalled {
		return errStalled
	}
	return err
}

// A requestBody stops the timer during reads, when the request waits for the caller.
type requestBody struct {
	io.ReadCloser
	timer *time.Timer

	mu       sync.Mutex
	released bool
}

func (b *requestBody) Read(p []byte) (int, error) {
	b.withTimer(func() { b.timer.Stop() })
	defer b.withTimer(func() { b.timer.Reset(stallTimeout) })
	return b.ReadCloser.Read(p)
}

// releaseTimer leaves the timer to the response, which may arrive before the body is sent.
func (b *requestBody) releaseTimer() {
	b.withTimer(func() { b.timer.Stop(); b.released = true })
}

func (b *requestBody) withTimer(f func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.released {
		f()
	}
}

// A responseBody runs the timer only during reads, when the caller waits for the server.
type responseBody struct {
	io.ReadCloser
	ctx    context.Context
	cancel context.CancelCauseFunc
	timer  *time.Timer
}

func (b *responseBody) Read(p []byte) (int, error) {
	b.timer.Reset(stallTimeout)
	defer b.timer.Stop()
	n, err := b.ReadCloser.Read(p)
	return n, causeOr(b.ctx, err)
}

func (b *responseBody) Close() error {
	defer b.cancel(nil)
	return b.ReadCloser.Close()
}
