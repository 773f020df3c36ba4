package valuestore

import (
	"errors"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

// wantFailures checks that every call fails with advice, and not as if the object were missing.
func wantFailures(t *testing.T, s Store, advice string) {
	t.Helper()
	ctx := t.Context()
	_, getErr := get(ctx, s, "c/u")
	_, listErr := sizes(ctx, s, "")
	for call, err := range map[string]error{"Get": getErr, "List": listErr, "Put": s.Put(ctx, "c/u", 1, strings.NewReader("x")), "Delete": s.Delete(ctx, "c/u")} {
		if err == nil || errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), advice) {
			t.Errorf("%s: %v; want %q", call, err, advice)
		}
	}
}

// faultyBucket returns a store whose server is the handler, with a short stall timeout.
func faultyBucket(t *testing.T, handler http.HandlerFunc) Store {
	usual := stallTimeout
	stallTimeout = 150 * time.Millisecond
	server := httptest.NewServer(handler)
	t.Cleanup(func() { server.Close(); stallTimeout = usual })
	return open(t, "s3://values?region=test&endpoint="+server.URL)
}

func TestAnyOther404IsNotAMissingObject(t *testing.T) {
	wantFailures(t, faultyBucket(t, http.NotFound), "not from an S3 server")
}

func TestCallsFailWhenTheServerHangs(t *testing.T) {
	s := faultyBucket(t, func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/midway") {
			w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
			w.Header().Set("Content-Length", "2")
			io.WriteString(w, "1")
			w.(http.Flusher).Flush()
		}
		<-t.Context().Done()
	})
	wantFailures(t, s, errStalled.Error())
	if got, err := get(t.Context(), s, "c/midway"); got != "1" || !errors.Is(err, errStalled) {
		t.Errorf("Get = %q, %v", got, err)
	}
	// This is more than the sockets buffer.
	if err := s.Put(t.Context(), "c/u", 32<<20, strings.NewReader(strings.Repeat("x", 32<<20))); err == nil || !strings.Contains(err.Error(), errStalled.Error()) {
		t.Errorf("Put: %v", err)
	}
}

func TestASlowSourceIsNotAHungServer(t *testing.T) {
	s := faultyBucket(t, func(_ http.ResponseWriter, r *http.Request) { io.Copy(io.Discard, r.Body) })
	stallTimeout = 500 * time.Millisecond
	r, w := io.Pipe()
	time.AfterFunc(stallTimeout*3/2, func() { io.WriteString(w, "x"); w.Close() })
	if err := s.Put(t.Context(), "c/u", 1, r); err != nil {
		t.Error(err)
	}
}
