package httpapi

import (
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"mime"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/holdfast-registry/holdfast/registry"
)

func bodyTooLarge() error {
	limit := uint64(maxBody)
	return registry.Errorf(registry.CodeTooLarge, registry.Fields{Field: "request", Limit: &limit}, "the request has more than the %d bytes allowed", limit)
}

// readRequest decodes the body. Requiring JSON also rules out HTML form posts. A rejected
// body gets the status of its error code, 400, because released clients do not expect 413 or 415.
func readRequest(w http.ResponseWriter, r *http.Request, into protoreflect.Message) error {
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
		return notUTF8(badMember(body, ""))
	}
	if err := control.SetReadDeadline(time.Time{}); err != nil {
		return err
	}
	return readObject(into, json.RawMessage(body), "")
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
func badMember(raw json.RawMessage, path string) string {
	var members map[string]json.RawMessage
	_ = json.Unmarshal(raw, &members) // anything but an object has no fields
	for _, name := range slices.Sorted(maps.Keys(members)) {
		if !utf8.Valid(members[name]) {
			return badMember(members[name], strings.TrimPrefix(path+"."+name, "."))
		}
	}
	return path
}
