package values

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"hash"
	"io"
	"sync/atomic"

	"github.com/holdfast-registry/holdfast/fsm"
)

// verifier passes a value through while it checks its size and hash. It withholds the last bytes of a
// wrong one, so that no reader can take it for complete.
type verifier struct {
	source   io.Reader
	want     fsm.Value
	mismatch func(why string) error
	read     uint64
	digest   hash.Hash
	// err is final. An HTTP client may still be reading when its request has failed.
	err atomic.Pointer[error]
}

func newVerifier(source io.Reader, want fsm.Value, mismatch func(why string) error) *verifier {
	return &verifier{source: source, want: want, mismatch: mismatch, digest: sha256.New()}
}

func (v *verifier) Read(p []byte) (int, error) {
	if err := v.err.Load(); err != nil {
		return 0, *err
	}
	n, err := v.source.Read(p)
	v.digest.Write(p[:n])
	v.read += uint64(n)
	if err == io.EOF || err == nil && v.read >= v.want.Size {
		err = v.finish()
	}
	if err != nil {
		v.err.Store(&err)
	}
	if err != nil && err != io.EOF {
		return 0, err
	}
	return n, nil
}

// finish returns io.EOF if the source has given exactly the value.
func (v *verifier) finish() error {
	more, err := io.CopyN(io.Discard, v.source, 1)
	switch {
	case v.read+uint64(more) > v.want.Size:
		return v.mismatch(fmt.Sprintf("it has more than %d bytes", v.want.Size))
	case err != io.EOF:
		return err
	case v.read < v.want.Size:
		return v.mismatch(fmt.Sprintf("it has %d bytes instead of %d", v.read, v.want.Size))
	case hex.EncodeToString(v.digest.Sum(nil)) != v.want.SHA256:
		return v.mismatch("its SHA-256 differs")
	}
	return io.EOF
}

// failure returns the error of the source or of the check, or nil.
func (v *verifier) failure() error {
	if err := v.err.Load(); err != nil && *err != io.EOF {
		return *err
	}
	return nil
}
