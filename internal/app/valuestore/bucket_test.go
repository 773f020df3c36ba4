package valuestore

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/holdfast-registry/holdfast/internal/testkit/simtime"
)

// wantFailures checks that every call fails with advice, and not as if the object were missing.
func wantFailures(t *testing.T, s Store, advice string) {
	t.Helper()
	ctx := t.Context()
	_, getErr := get(ctx, s, "c/u")
	_, listErr := sizes(ctx, s, "")
	for call, err := range map[string]error{"Get": getErr, "List": listErr, "Put": s.Put(ctx, "c/u", 1, hashOf("x"), strings.NewReader("x")), "Delete": s.Delete(ctx, "c/u")} {
		if err == nil || errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), advice) {
			t.Errorf("%s: %v; want %q", call, err, advice)
		}
	}
}

// faultyBucket returns a store whose server is the handler.
func faultyBucket(t *testing.T, handler http.HandlerFunc) Store {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return open(t, "s3://values?region=test&endpoint="+server.URL)
}

func setStallTimeout(t *testing.T, timeout time.Duration) {
	usual := stallTimeout
	stallTimeout = timeout
	t.Cleanup(func() { stallTimeout = usual })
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
	body, err := s.Get(t.Context(), "c/midway")
	if err != nil {
		t.Fatal(err)
	}
	defer body.Close()
	if first, err := io.ReadAll(io.LimitReader(body, 1)); string(first) != "1" {
		t.Fatalf("Get = %q, %v", first, err)
	}
	// From here on every call must time out, so a stall of the machine changes no result.
	setStallTimeout(t, 150*time.Millisecond)
	if rest, err := io.ReadAll(body); len(rest) > 0 || !errors.Is(err, errStalled) {
		t.Errorf("the rest is %q, %v", rest, err)
	}
	wantFailures(t, s, errStalled.Error())
	// This is more than the sockets buffer.
	if err := s.Put(t.Context(), "c/u", 32<<20, hashOf("unread"), strings.NewReader(strings.Repeat("x", 32<<20))); err == nil || !strings.Contains(err.Error(), errStalled.Error()) {
		t.Errorf("Put: %v", err)
	}
}

func TestASlowSourceIsNotAHungServer(t *testing.T) {
	s := offlineBucket(t, "", "aws_access_key_id = test\naws_secret_access_key = test-secret\n", func(_ http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		if err := context.Cause(r.Context()); err != nil {
			t.Errorf("the request was canceled: %v", err)
		}
	}, http.NotFound)
	setStallTimeout(t, 500*time.Millisecond)
	simtime.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		time.AfterFunc(stallTimeout*3/2, func() { io.WriteString(w, "x"); w.Close() })
		if err := s.Put(t.Context(), "c/u", 1, hashOf("x"), r); err != nil {
			t.Error(err)
		}
	})
}

func reject(w http.ResponseWriter, status int, code string) {
	w.Header().Set("Content-Type", "application/xml")
	w.WriteHeader(status)
	io.WriteString(w, "<Error><Code>"+code+"</Code></Error>")
}

// inProcess is a transport that calls a handler, and never opens a connection.
type inProcess http.HandlerFunc

func (handler inProcess) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	handler(w, r)
	return w.Result(), nil
}

// offlineBucket sends the requests for objects to one handler, and those for a role to another. It
// has only the credentials of the profile.
func offlineBucket(t *testing.T, query, profile string, objects, role inProcess) Store {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	file := filepath.Join(t.TempDir(), "credentials")
	if err := os.WriteFile(file, []byte("[default]\n"+profile), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", file)
	t.Setenv("AWS_CONFIG_FILE", file)
	s, err := openBucket("s3://values?region=eu-west-1"+query, objects, &credentials.IAM{Endpoint: "http://127.0.0.1", Client: &http.Client{Transport: role}})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

const (
	loopback    = "&endpoint=http://127.0.0.1"
	goodProfile = "aws_access_key_id = id\naws_secret_access_key = hunter2"
)

func noRole(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) }

func TestBucket_Checksum(t *testing.T) {
	const ofX = "LXEWQrcmsEQBYnyp+6wy9chTD7GQPMTbAiWHF5IaSIE="
	// Each upload has the checksum that it must send, and the server's response.
	for name, uploads := range map[string][]struct {
		checksum string
		status   int
	}{
		"supported":      {{ofX, 503}, {ofX, 200}, {ofX, 400}, {ofX, 200}},
		"unsupported":    {{ofX, 501}, {"", 200}, {"", 200}},
		"required later": {{ofX, 400}, {"", 200}, {"", 400}, {ofX, 200}},
	} {
		var sent atomic.Int64
		s := offlineBucket(t, loopback, goodProfile, func(w http.ResponseWriter, r *http.Request) {
			upload := uploads[sent.Add(1)-1]
			if got := r.Header.Get("x-amz-checksum-sha256"); got != upload.checksum {
				t.Errorf("%s: upload %d has the checksum %q", name, sent.Load(), got)
			}
			w.WriteHeader(upload.status)
		}, noRole)
		for _, upload := range uploads {
			if err := s.Put(t.Context(), "c/u", 1, hashOf("x"), strings.NewReader("x")); (err == nil) != (upload.status == 200) {
				t.Errorf("%s: upload %d: %v", name, sent.Load(), err)
			}
		}
	}
}

func TestBucket_AmazonEndpoint(t *testing.T) {
	const plain, dualStack = "s3.eu-west-1.amazonaws.com", "s3.dualstack.eu-west-1.amazonaws.com"
	for query, want := range map[string]string{"": dualStack, "&endpoint=https://" + plain: plain, "&endpoint=https://" + dualStack: dualStack} {
		var host string
		s := offlineBucket(t, query, goodProfile, func(_ http.ResponseWriter, r *http.Request) { host = r.URL.Host }, noRole)
		put(t, s, "c/u", "x")
		if host != "values."+want {
			t.Errorf("with %q, the host is %s", query, host)
		}
	}
}

func TestBucket_DenialExplainsCredentials(t *testing.T) {
	deny := func(w http.ResponseWriter, _ *http.Request) { reject(w, http.StatusForbidden, "AccessDenied") }
	for profile, want := range map[string]string{
		"":                                   "profile: none; role: 418",
		goodProfile:                          "environment: none; profile: used",
		"aws_access_key_id = id":             "partial static credentials",
		"aws_secret_access_key hunter2":      "malformed file",
		`aws_secret_access_key = """hunter2`: "malformed file",
		"= hunter2":                          "malformed file",
		"[hunter2":                           "malformed file",
	} {
		_, err := offlineBucket(t, loopback, profile, deny, noRole).Get(t.Context(), "c/u")
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("profile %q: %v; want %q and no secret", profile, err, want)
		}
	}
}

func TestBucket_AnonymousUntilRoleResponds(t *testing.T) {
	var authorization string
	role := noRole
	s := offlineBucket(t, loopback, "",
		func(_ http.ResponseWriter, r *http.Request) { authorization = r.Header.Get("Authorization") },
		func(w http.ResponseWriter, r *http.Request) { role(w, r) })
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1")
	put(t, s, "c/u", "x")
	if authorization != "" {
		t.Errorf("without credentials: %q", authorization)
	}
	role = func(w http.ResponseWriter, _ *http.Request) {
		role = noRole // so the second upload needs cached credentials
		io.WriteString(w, `{"AccessKeyId": "task", "SecretAccessKey": "secret", "Expiration": "2100-01-01T00:00:00Z"}`)
	}
	put(t, s, "c/u", "x")
	put(t, s, "c/u", "x")
	if !strings.Contains(authorization, "Credential=task/") {
		t.Errorf("with a role: %q", authorization)
	}
}
