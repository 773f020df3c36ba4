package valuestore

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

const useEnvironment = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY instead"

// openBucket parses s3://bucket/prefix?endpoint=URL&region=R. transport is nil except in tests, and
// role is the last source of credentials.
func openBucket(location string, transport http.RoundTripper, role credentials.Provider) (Store, error) {
	// Look before parsing: a secret key may contain slashes, and would then be read as the path.
	if decoded, _ := url.QueryUnescape(location); strings.Contains(location+decoded, "@") {
		return nil, errors.New("the URL must not contain credentials: " + useEnvironment)
	}
	u, err := url.Parse(location)
	var query url.Values
	if err == nil {
		query, err = url.ParseQuery(u.RawQuery)
	}
	if err != nil || u.Fragment != "" {
		return nil, errors.New("malformed URL: use s3://BUCKET/PREFIX?endpoint=URL&region=REGION")
	}
	for _, name := range slices.Sorted(maps.Keys(query)) {
		switch {
		case name != "endpoint" && name != "region":
			return nil, fmt.Errorf("unknown parameter %q: the parameters are endpoint and region; for credentials, %s", name, useEnvironment)
		case len(query[name]) > 1 || query.Get(name) == "":
			return nil, fmt.Errorf("the parameter %q needs exactly one value", name)
		}
	}
	if err := s3utils.CheckValidBucketName(u.Host); err != nil || u.Port() != "" {
		return nil, errors.New("invalid bucket name: use s3://BUCKET/PREFIX, and name the server with ?endpoint=URL")
	}
	b := &bucket{name: u.Host, location: location, credentials: newCredentialChain(role)}
	if prefix := strings.Trim(u.Path, "/"); prefix != "" {
		if !fs.ValidPath(prefix) || prefix == "." {
			return nil, fmt.Errorf("invalid prefix %q", prefix)
		}
		b.prefix = prefix + "/"
	}

	endpoint, err := url.Parse(cmp.Or(query.Get("endpoint"), "https://s3.amazonaws.com"))
	if err != nil || endpoint.Scheme != "http" && endpoint.Scheme != "https" || endpoint.Host == "" ||
		strings.Trim(endpoint.Path, "/") != "" || endpoint.RawQuery != "" {
		return nil, errors.New("the endpoint must be http://HOST[:PORT] or https://HOST[:PORT]")
	}
	secure := endpoint.Scheme == "https"
	if transport == nil {
		transport, err = minio.DefaultTransport(secure)
		if err != nil {
			return nil, err
		}
	}
	b.client, err = minio.NewCore(endpoint.Host, &minio.Options{
		Creds:     credentials.New(b.credentials),
		Secure:    secure,
		Transport: guardedTransport{transport},
		// Without a region, the library asks the server.
		Region:     cmp.Or(query.Get("region"), os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION")),
		MaxRetries: 1, // counts the first attempt
	})
	if err != nil {
		return nil, fmt.Errorf("invalid endpoint: %w", err)
	}
	// The library would replace an Amazon endpoint with its dual-stack name, which a firewall or a VPC
	// endpoint may not cover. That remains the default, since hosts with only IPv6 need it.
	b.client.SetS3EnableDualstack(!query.Has("endpoint") || strings.Contains(endpoint.Host, "dualstack."))
	return b, nil
}
