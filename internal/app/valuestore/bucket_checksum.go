package valuestore

import (
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"net/http"
	"sync/atomic"

	"github.com/minio/minio-go/v7"
)

// checksums decides whether uploads have a checksum. A bucket with Object Lock requires one, while some
// S3-compatible servers reject its header. Their errors have no common code, so after a bad request
// the next upload tries the other way, until the server has accepted a checksum.
type checksums struct {
	accepted, rejected atomic.Bool
}

// header returns the header for an upload, or nil. It is not Content-MD5, which would require buffering
// the value.
func (c *checksums) header(sha256 string) (map[string]string, error) {
	if c.rejected.Load() && !c.accepted.Load() {
		return nil, nil
	}
	digest, err := hex.DecodeString(sha256)
	if err != nil {
		return nil, fmt.Errorf("invalid SHA-256 %q", sha256)
	}
	return map[string]string{"x-amz-checksum-sha256": base64.StdEncoding.EncodeToString(digest)}, nil
}

// record takes the outcome of an upload, and whether that had a checksum.
func (c *checksums) record(sent bool, err error) {
	switch status := minio.ToErrorResponse(err).StatusCode; {
	case err == nil && sent:
		c.accepted.Store(true)
	case status == http.StatusBadRequest, status == http.StatusNotImplemented:
		c.rejected.Store(sent)
	}
}
