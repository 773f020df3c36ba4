// Package s3test runs a real S3 server, SeaweedFS, on loopback for a test. It needs the binary weed
// in PATH, or its path in HOLDFAST_TEST_WEED; conda-forge has it as the package seaweedfs.
package s3test

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
)

const (
	bucket               = "values"
	accessKey, secretKey = "test", "test-secret"
	// The tests' identity cannot create buckets: SeaweedFS would do so on an admin's first write.
	identities = `{"identities": [
	{"name": "admin", "credentials": [{"accessKey": "admin", "secretKey": "admin-secret"}], "actions": ["Admin", "Read", "Write", "List"]},
	{"name": "test", "credentials": [{"accessKey": "` + accessKey + `", "secretKey": "` + secretKey + `"}], "actions": ["Read", "Write", "List"]}]}`
)

// Env returns the credentials for a [Server], for a child process that does not inherit them.
func Env() []string {
	return []string{"AWS_ACCESS_KEY_ID=" + accessKey, "AWS_SECRET_ACCESS_KEY=" + secretKey, "AWS_SESSION_TOKEN="}
}

// A Server is an S3 server with one empty bucket.
type Server struct {
	// Location is the bucket as a value store, in the form of --value-store.
	Location string

	front *httptest.Server
	down  atomic.Bool
}

// Start starts a server, which stops when the test ends, or calls [prereqtest.Missing] if there is no
// binary. It puts [Env] into the environment for good, so that parallel tests can use it, and so
// that no client looks for the credentials of a role. Start takes about 16 seconds, nearly all of
// them idle.
func Start(t testing.TB) *Server {
	t.Helper()
	weed, err := exec.LookPath(cmp.Or(os.Getenv("HOLDFAST_TEST_WEED"), "weed"))
	if err != nil && os.Getenv("HOLDFAST_TEST_WEED") == "" {
		prereqtest.Missing(t, "this test needs SeaweedFS: put weed in PATH, or set HOLDFAST_TEST_WEED")
	} else if err != nil {
		t.Fatal(err)
	}
	for _, variable := range Env() {
		name, value, _ := strings.Cut(variable, "=")
		os.Setenv(name, value)
	}
	addr := run(t, weed)

	s := new(Server)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: addr})
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	s.front = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.down.Load() {
			panic(http.ErrAbortHandler)
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(func() { s.SetReachable(false); s.front.Close() })
	s.Location = "s3://" + bucket + "/test?endpoint=" + s.front.URL + "&region=us-east-1"
	return s
}

// SetReachable cuts all connections, present and future, or lets them through again.
func (s *Server) SetReachable(reachable bool) {
	s.down.Store(!reachable)
	if !reachable {
		s.front.CloseClientConnections()
	}
}

// run starts SeaweedFS, and returns the address of its S3 API once the bucket accepts writes.
func run(t testing.TB, weed string) (addr string) {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "s3.json"), []byte(identities), 0o600); err != nil {
		t.Fatal(err)
	}
	args := []string{
		"-logtostderr", "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false",
		"-master.peers=none", "-master.volumeSizeLimitMB=1024", "-volume.max=32", "-volume.minFreeSpace=0",
		"-filer", "-filer.localSocket=filer.sock", "-s3", "-s3.localSocket=s3.sock", "-s3.config=s3.json", "-s3.port.iceberg=0",
	}
	addrs, err := localcluster.FreeAddrs(8)
	if err != nil {
		t.Fatal(err)
	}
	for i, flag := range []string{"s3.port", "s3.port.grpc", "master.port", "master.port.grpc", "volume.port", "volume.port.grpc", "filer.port", "filer.port.grpc"} {
		_, port, _ := net.SplitHostPort(addrs[i])
		args = append(args, fmt.Sprintf("-%s=%s", flag, port))
		if server, ok := strings.CutSuffix(flag, ".port.grpc"); ok {
			// No flag moves this socket.
			t.Cleanup(func() { os.Remove(fmt.Sprintf("/tmp/seaweedfs-%s-grpc-%s.sock", server, port)) })
		}
	}
	var output strings.Builder
	cmd := exec.Command(weed, args...)
	// One volume, not seven, is enough for a bucket.
	cmd.Env = []string{"HOME=" + dir, "WEED_MASTER_VOLUME_GROWTH_COPY_1=1"}
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = dir, &output, &output, sysProcAttr()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	exited := make(chan struct{})
	go func() { cmd.Wait(); cancel(); close(exited) }()
	t.Cleanup(func() {
		cmd.Process.Kill()
		<-exited
		if t.Failed() {
			t.Logf("the log of SeaweedFS:\n%s", &output)
		}
	})

	for err = createBucket(ctx, addrs[0]); err != nil; err = createBucket(ctx, addrs[0]) {
		select {
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():

			t.Fatalf("SeaweedFS did not start: %v", err)
		}
	}
	return addrs[0]
}

// createBucket also writes an object twice. The first write needs the volume server to have joined.
// The second one waits out the 15 seconds for which a new master blocks writes once it has a volume.
func createBucket(ctx context.Context, addr string) error {
	admin, err := minio.New(addr, &minio.Options{Creds: credentials.NewStaticV4("admin", "admin-secret", ""), Region: "us-east-1", MaxRetries: 1})
	if err != nil {
		return err
	}
	if err := admin.MakeBucket(ctx, bucket, minio.MakeBucketOptions{}); err != nil && minio.ToErrorResponse(err).StatusCode != http.StatusConflict {
		return err
	}
	for range 2 {
		if _, err := admin.PutObject(ctx, bucket, "probe", strings.NewReader("1"), 1, minio.PutObjectOptions{}); err != nil {
			return err
		}
	}
	return admin.RemoveObject(ctx, bucket, "probe", minio.RemoveObjectOptions{})
}
