package valuestore

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"time"
)

// open sets static credentials, so that no test looks for those of a role.
func open(t *testing.T, location string) Store {
	t.Helper()
	t.Setenv("AWS_ACCESS_KEY_ID", "test")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "test-secret")
	s, err := Open(location)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func hashOf(value string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(value))) }

func put(t *testing.T, s Store, key, value string) {
	t.Helper()
	if err := s.Put(t.Context(), key, int64(len(value)), hashOf(value), strings.NewReader(value)); err != nil {
		t.Errorf("Put(%s): %v", key, err)
	}
}

func get(ctx context.Context, s Store, key string) (string, error) {
	r, err := s.Get(ctx, key)
	if err != nil {
		return "", err
	}
	defer r.Close()
	value, err := io.ReadAll(r)
	return string(value), err
}

func sizes(ctx context.Context, s Store, prefix string) (map[string]int64, error) {
	all := make(map[string]int64)
	for o, err := range s.List(ctx, prefix) {
		if err != nil {
			return nil, err
		}
		if time.Since(o.Modified).Abs() > time.Minute {
			return nil, errors.New("wrong modification time " + o.Modified.String())
		}
		all[o.Key] = o.Size
	}
	return all, nil
}

// conformance checks the contract of [Store] on an empty store.
func conformance(t *testing.T, s Store) {
	ctx := t.Context()
	large := strings.Repeat("0123456789abcdef", 3<<16)
	wantList := func(prefix string, want map[string]int64) {
		t.Helper()
		if got, err := sizes(ctx, s, prefix); err != nil || !maps.Equal(got, want) {
			t.Errorf("List(%q) = %v, %v; want %v", prefix, got, err, want)
		}
	}
	wantList("", nil)

	var writers sync.WaitGroup
	for range 4 {
		writers.Go(func() { put(t, s, "c1/large", large) })
	}
	writers.Wait()
	put(t, s, "c1/empty", "")
	put(t, s, "c10/small", "old")
	put(t, s, "c10/small", "1234")

	rejected := errors.New("wrong hash")
	for name, r := range map[string]func() io.Reader{
		"too short":        func() io.Reader { return strings.NewReader(large[1:]) },
		"too long":         func() io.Reader { return strings.NewReader(large + "x") },
		"error midway":     func() io.Reader { return io.MultiReader(strings.NewReader(large[:1<<20]), iotest.ErrReader(rejected)) },
		"error at the end": func() io.Reader { return io.MultiReader(strings.NewReader(large), iotest.ErrReader(rejected)) },
		"error with the last bytes": func() io.Reader {
			return iotest.DataErrReader(io.MultiReader(strings.NewReader(large), iotest.ErrReader(rejected)))
		},
	} {
		for _, key := range []string{"c1/rejected", "c10/small"} {
			err := s.Put(ctx, key, int64(len(large)), hashOf(large), r())
			if err == nil || strings.HasPrefix(name, "error") && !errors.Is(err, rejected) {
				t.Errorf("Put(%s), %s: %v", key, name, err)
			}
		}
	}
	for _, key := range []string{"", "../x", "/x", "c1/", "c1/.x", ".tmp/x"} {
		_, getErr := s.Get(ctx, key)
		for _, err := range []error{getErr, s.Put(ctx, key, 0, hashOf(""), new(bytes.Buffer)), s.Delete(ctx, key)} {
			if err == nil || !strings.Contains(err.Error(), "invalid object key") {
				t.Errorf("key %q: %v", key, err)
			}
		}
	}

	for key, want := range map[string]string{"c1/large": large, "c1/empty": "", "c10/small": "1234"} {
		if got, err := get(ctx, s, key); err != nil || got != want {
			t.Errorf("Get(%s) = %d bytes, %v; want %d", key, len(got), err, len(want))
		}
	}
	wantList("", map[string]int64{"c1/large": 3 << 20, "c1/empty": 0, "c10/small": 4})
	wantList("c1/", map[string]int64{"c1/large": 3 << 20, "c1/empty": 0})
	wantList("c1/e", map[string]int64{"c1/empty": 0})
	wantList("c2/", nil)
	for range s.List(ctx, "") {
		break
	}

	canceled, cancel := context.WithCancel(ctx)
	cancel()
	_, listErr := sizes(canceled, s, "")
	_, getErr := get(canceled, s, "c1/large")
	for i, err := range []error{listErr, getErr, s.Put(canceled, "c1/rejected", 1, hashOf("x"), strings.NewReader("x")), s.Delete(canceled, "c1/empty")} {
		if !errors.Is(err, context.Canceled) {
			t.Errorf("canceled call %d: %v", i, err)
		}
	}

	for _, key := range []string{"c1/large", "c1/large", "c1/rejected", "c2/none"} {
		if err := s.Delete(ctx, key); err != nil {
			t.Errorf("Delete(%s): %v", key, err)
		}
		if _, err := get(ctx, s, key); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("Get(%s) after Delete: %v", key, err)
		}
	}
	wantList("c1/", map[string]int64{"c1/empty": 0})
}

func TestOpenRejectsBadLocations(t *testing.T) {
	for location, want := range map[string]string{
		"":                           "empty",
		"gs://bucket":                "unsupported URL",
		"s3:/bucket":                 "unsupported URL",
		"s3://":                      "bucket name",
		"s3://localhost:9000/bucket": "?endpoint=",
		"s3://bucket/a/../b":         "prefix",
		"s3://id:hunter2@bucket":     "AWS_SECRET_ACCESS_KEY",
		"s3://id:hunter2/x@bucket":   "AWS_SECRET_ACCESS_KEY",
		"s3://bucket?endpoint=http://a:hunter2@b":  "AWS_SECRET_ACCESS_KEY",
		"s3://bucket?secret_key=hunter2":           `"secret_key"`,
		"s3://bucket?secret_key=hunter2%":          "malformed",
		"s3://bucket?region=a&region=b":            `"region"`,
		"s3://bucket?endpoint=localhost:9000":      "http://HOST",
		"s3://bucket?endpoint=http://localhost/s3": "http://HOST",
	} {
		if _, err := Open(location); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("Open(%q): %v; want %q and no secret", location, err, want)
		}
	}
}
