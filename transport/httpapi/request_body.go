package httpapi

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"mime"
	"net/http"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/internal/footprint"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// admit applies the checks that precede a request's body.
func (h *handler) admit(ctx context.Context, w http.ResponseWriter, r *http.Request, call *wire.Call) error {
	if err := h.server.Admit(ctx, call.Service, call.Name); err != nil {
		return err
	}
	if call.Name == readStreamName && isSmall(w, r) {
		return nil // it may have a stream token
	}
	err := h.server.Authenticate(ctx, call.Service, call.Name)
	// A client that is still sending would see a broken connection instead of the response.
	if err != nil && r.Header.Get("Expect") == "" {
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(readLimit)) // it fails only without a connection
		_, _ = io.CopyN(io.Discard, r.Body, registry.MaxValueBytes)                  // the response is the same either way
	}
	return err
}

// isSmall reports whether a request may be read without credentials. It leaves the body unread.
func isSmall(w http.ResponseWriter, r *http.Request) bool {
	size := r.ContentLength
	if size < 0 {
		control := http.NewResponseController(w)
		_ = control.SetReadDeadline(time.Now().Add(readLimit)) // it fails only without a connection
		buffered := bufio.NewReaderSize(r.Body, footprint.MaxAnonymousBytes+1)
		start, err := buffered.Peek(footprint.MaxAnonymousBytes + 1)
		if err == io.EOF { // otherwise the deadline must bound the next read too
			_ = control.SetReadDeadline(time.Time{})
		}
		r.Body, size = io.NopCloser(buffered), int64(len(start))
	}
	return size <= footprint.MaxAnonymousBytes && len(r.URL.RawQuery) <= footprint.MaxAnonymousBytes
}

// largeBody is the size beyond which a body is decoded in one of the slots of handler.decoding.
const largeBody = 16 << 10

func bodyTooLarge() error {
	limit := uint64(maxBody)
	return registry.Errorf(registry.CodeTooLarge, registry.Fields{Field: "request", Limit: &limit}, "the request has more than the %d bytes allowed", limit)
}

// readRequest decodes the body. Requiring JSON also rules out HTML form posts. A rejected
// body gets the status of its error code, 400, because released clients do not expect 413 or 415.
func (h *handler) readRequest(w http.ResponseWriter, r *http.Request, into protoreflect.Message) error {
	if kind, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type")); kind != "application/json" {
		w.Header().Set("Accept", "application/json")
		return invalid("Content-Type", "the request must be JSON: send the header Content-Type: application/json")
	}
	// A client that waits for 100 Continue is spared the upload. Any other is already sending, and
	// might see a broken connection instead of an early response.
	if r.ContentLength > maxBody && r.Header.Get("Expect") != "" {
		return bodyTooLarge()
	}
	control := http.NewResponseController(w)
	if err := control.SetReadDeadline(time.Now().Add(readLimit)); err != nil {
		return err
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
	var tooLong *http.MaxBytesError
	switch {
	case errors.As(err, &tooLong):
		return bodyTooLarge()
	case err != nil:
		return invalid("request", "incomplete request body: %v", err)
	case isEncoded(r) && !json.Valid(body): // some clients mislabel plain JSON, for example as "utf-8"
		w.Header().Set("Accept-Encoding", "identity")
		return invalid("Content-Encoding", "the request must not be compressed: send plain JSON without Content-Encoding")
	case !utf8.Valid(body):
		return notUTF8(badMember(body))
	}
	if err := control.SetReadDeadline(time.Time{}); err != nil {
		return err
	}
	if len(body) > largeBody {
		select {
		case h.decoding <- struct{}{}:
			defer func() { <-h.decoding }()
		case <-r.Context().Done():
			return registry.Errorf(registry.CodeOverloaded, registry.Fields{}, "the request was canceled while it waited to be decoded")
		}
	}
	return decodeRequest(into, body)
}

func isEncoded(r *http.Request) bool {
	coding := r.Header.Get("Content-Encoding")
	return coding != "" && !strings.EqualFold(coding, "identity")
}

func notUTF8(at string) error {
	at = cmp.Or(at, "request")
	return invalid(at, "%s is not valid UTF-8", at)
}

// badMember returns the path of the first field that is not valid UTF-8, which encoding/json would
// silently replace.
func badMember(body []byte) (path string) {
	if !json.Valid(body) {
		return ""
	}
	value := bytes.TrimSpace(body)
	for depth := 0; depth < maxBadMemberDepth && value[0] == '{'; depth++ {
		var bad []byte
		for key, inner := range members(value) {
			if !utf8.Valid(inner) {
				path, bad = fieldPath(path, strings.ToValidUTF8(unquote(key), "\uFFFD")), inner
				break
			}
		}
		if bad == nil {
			break
		}
		value = bad
	}
	return path
}

// maxBadMemberDepth bounds the search of badMember, which scans the body once for each level.
const maxBadMemberDepth = 16
