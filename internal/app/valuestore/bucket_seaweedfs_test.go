//go:build slow

package valuestore

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/s3test"
)

func TestBucket(t *testing.T) {
	server := s3test.Start(t)
	s := open(t, server.Location)
	// An object beside the prefix must not be listed.
	put(t, open(t, strings.Replace(server.Location, "/test?", "/test2?", 1)), "c1/other", "x")
	conformance(t, s)

	server.SetReachable(false)
	wantFailures(t, s, "check the endpoint")
	server.SetReachable(true)
	put(t, s, "c/u", "x")

	// SeaweedFS denies a write to a missing bucket, and the advice for that names s3:ListBucket.
	wantFailures(t, open(t, strings.Replace(server.Location, "s3://values", "s3://missing", 1)), "ucket")

	denied := open(t, server.Location)
	t.Setenv("AWS_SECRET_ACCESS_KEY", "wrong")
	wantFailures(t, denied, "check the credentials")
}
