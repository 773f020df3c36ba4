package valuestore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"
)

// A bucket stores objects below a prefix in an S3-compatible bucket.
type bucket struct {
	client   *minio.Core
	name     string
	prefix   string // empty, or ends with a slash
	location string

	credentials *credentialChain
	checksums   checksums
}

func (b *bucket) String() string { return b.location }

// Put uses one request, not a multipart upload, which buffers whole parts and leaves them in the
// bucket after a crash.
func (b *bucket) Put(ctx context.Context, key string, size int64, sha256 string, r io.Reader) error {
	if err := checkKey(key); err != nil {
		return err
	}
	src := &source{ctx: ctx, r: r, size: size}
	if size <= 0 { // a request without a body would never read the source
		if _, err := io.Copy(io.Discard, src); err != nil {
			return err
		}
	}
	checksum, err := b.checksums.header(sha256)
	if err != nil {
		return err
	}
	_, err = b.client.PutObject(ctx, b.name, b.prefix+key, src, size, "", "", minio.PutObjectOptions{ContentType: "application/json", UserMetadata: checksum})
	if err := src.finish(); err != nil {
		return err
	}
	b.checksums.record(checksum != nil, err)
	return b.failed(ctx, err)
}

func (b *bucket) Get(ctx context.Context, key string) (io.ReadCloser, error) {
	if err := checkKey(key); err != nil {
		return nil, err
	}
	body, _, _, err := b.client.GetObject(ctx, b.name, b.prefix+key, minio.GetObjectOptions{})
	if minio.ToErrorResponse(err).Code == minio.NoSuchKey {
		return nil, fmt.Errorf("value store %s: %s: %w", b, key, fs.ErrNotExist)
	}
	return body, b.failed(ctx, err)
}

func (b *bucket) Delete(ctx context.Context, key string) error {
	if err := checkKey(key); err != nil {
		return err
	}
	err := b.client.RemoveObject(ctx, b.name, b.prefix+key, minio.RemoveObjectOptions{})
	if minio.ToErrorResponse(err).Code == minio.NoSuchKey { // as Google Cloud Storage responds
		return nil
	}
	return b.failed(ctx, err)
}

func (b *bucket) List(ctx context.Context, prefix string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		options := minio.ListObjectsOptions{Prefix: b.prefix + prefix, Recursive: true, FetchOwner: new(false)}
		for info := range b.client.ListObjectsIter(ctx, b.name, options) {
			if info.Err != nil {
				yield(Object{}, b.failed(ctx, info.Err))
				return
			}
			// Consoles create objects that stand for directories.
			key := strings.TrimPrefix(info.Key, b.prefix)
			if checkKey(key) == nil && !yield(Object{key, info.Size, info.LastModified}, nil) {
				return
			}
		}
		// The library ends a canceled listing as if it were complete.
		if err := ctx.Err(); err != nil {
			yield(Object{}, err)
		}
	}
}

// failed adds what an operator should check. It does not wrap err, whose causes, such as a missing
// credentials file, must not pass for a missing object.
func (b *bucket) failed(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		return fmt.Errorf("value store %s: %w", b, ctx.Err())
	}
	response, ok := errors.AsType[minio.ErrorResponse](err)
	if !ok {
		return fmt.Errorf("value store %s: %v; check the endpoint, and that the server is running", b, err)
	}
	advice := "check the server's log"
	switch code := response.Code; {
	case code == minio.NoSuchBucket:
		advice = "create the bucket, or correct its name"
	case code == "RequestTimeTooSkewed":
		advice = "check this machine's clock"
	case code == minio.AuthorizationHeaderMalformed, code == minio.InvalidRegion, response.StatusCode == http.StatusMovedPermanently:
		advice = "check the region"
	case response.StatusCode == http.StatusForbidden, response.StatusCode == http.StatusUnauthorized:
		advice = "check the credentials (AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, a profile or a role), " +
			"and that they allow s3:GetObject, s3:PutObject, s3:DeleteObject and s3:ListBucket; sources of credentials: " + b.credentials.String()
	}
	return fmt.Errorf("value store %s: %s: %s; %s", b, response.Code, strings.TrimRight(err.Error(), ".\n"), advice)
}
