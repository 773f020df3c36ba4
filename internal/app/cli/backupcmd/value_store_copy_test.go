//go:build slow

package backupcmd

import (
	"context"
	"io"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/valuestore"
)

// corruptingStore stores other bytes than it is given.
type corruptingStore struct{ valuestore.Store }

func (s corruptingStore) Put(ctx context.Context, key string, size int64, sha256 string, r io.Reader) error {
	if _, err := io.Copy(io.Discard, r); err != nil {
		return err
	}
	return s.Store.Put(ctx, key, size, sha256, strings.NewReader(strings.Repeat("?", int(size))))
}

func TestStoreCopy_RemovesCorruptCopy(t *testing.T) {
	from, _ := valuestore.Open(t.TempDir())
	to, _ := valuestore.Open(t.TempDir())
	const key = "0123456789abcdef0123456789abcdef/a"
	if err := from.Put(t.Context(), key, 3, "", strings.NewReader("111")); err != nil {
		t.Fatal(err)
	}
	err := (&storeCopy{from: from, to: corruptingStore{to}}).copy(t.Context(), key, 3)
	if left, _ := objectSizes(t.Context(), to); err == nil || len(left) > 0 {
		t.Errorf("error %v, and the destination has %v", err, left)
	}
}
