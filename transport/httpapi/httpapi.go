// Package httpapi serves the calls of a node as HTTP and JSON, for programs
// without a client of their own: POST /api/v1/GetProcess with
// {"process_id":"job-7"}. Values have the JSON form of package registry, and
// calls go the way of gRPC's, through package transport.
package httpapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"mime"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// Prefix is where the methods are.
const Prefix = "/api/v1/"

// AnswerHeader has the answer info, as JSON.
const AnswerHeader = "Holdfast-Answer"

const (
	// maxBody is for the greatest request, whose texts may need escapes.
	maxBody = 2 * registry.MaxRequestBytes
	// readLimit and writeLimit are for a request and for an answer, callLimit for
	// what is between them. Waiting for work comes on top.
	readLimit  = 10 * time.Second
	writeLimit = 10 * time.Second
	callLimit  = time.Minute
)

// New returns the handler of everything under Prefix.
func New(server *transport.Server) http.Handler { return &handler{server: server} }

type handler struct {
	server *transport.Server
	// sameOrigin tells which requests other sites had a browser send.
	sameOrigin http.CrossOriginProtection
}

// ServeHTTP implements http.Handler.
func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	call := wire.CallNamed[strings.TrimPrefix(r.URL.Path, Prefix)]
	if call == nil || call.Stream && streams[call.Name] == nil {
		writeError(w, http.StatusNotFound, registry.Errorf(registry.CodeUnsupported, registry.Fields{}, "there is no method %q: the path is %s and the name of a method", r.URL.Path, Prefix))
		return
	}
	if refused := h.fromElsewhere(r); refused != nil {
		writeError(w, http.StatusForbidden, refused)
		return
	}
	if r.Method != http.MethodPost && (r.Method != http.MethodGet || !call.Stream) {
		w.Header().Set("Allow", http.MethodPost)
		writeError(w, http.StatusMethodNotAllowed, invalid("", "%s is called by POST", call.Name))
		return
	}
	ctx := transport.HTTPContext(r)
	if err := h.server.Admit(ctx, call.Service, call.Name); err != nil {
		h.refuse(w, err)
		return
	}
	if call.Stream {
		h.serveStream(ctx, w, r, call)
		return
	}
	request := call.Request.New()
	if err := readRequest(w, r, request); err != nil {
		h.refuse(w, err)
		return
	}
	limit := callLimit
	if waiting, ok := request.Interface().(interface{ GetWaitMs() uint64 }); ok {
		limit += time.Duration(min(waiting.GetWaitMs(), registry.MaxClaimWaitMs)) * time.Millisecond
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	answer, info, err := h.server.Call(ctx, call.Service, call.Name, request.Interface())
	if text, failed := appendMessage(nil, wire.AnswerInfoToPB(info).ProtoReflect()); failed == nil {
		w.Header().Set(AnswerHeader, string(text))
	}
	if err != nil {
		h.refuse(w, err)
		return
	}
	text, err := appendAnswer(nil, answer.ProtoReflect())
	if err != nil {
		h.refuse(w, err)
		return
	}
	writeJSON(w, http.StatusOK, text)
}

// fromElsewhere refuses what a page of another site has a browser send. Such a page
// must not write with the user's certificate, nor reach a node that listens on his
// machine only and asks nobody who he is.
func (h *handler) fromElsewhere(r *http.Request) *registry.Error {
	post := *r // reads are protected too
	post.Method = http.MethodPost
	if err := h.sameOrigin.Check(&post); err != nil {
		return registry.Errorf(registry.CodePermissionDenied, registry.Fields{}, "pages of other sites may not call this node: %v", err)
	}
	// A name of another site can be made to lead to this machine.
	host := hostOf(r.Host)
	local, _ := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	if r.TLS == nil && local != nil && local.IP.IsLoopback() && host != "localhost" && net.ParseIP(host) == nil {
		return registry.Errorf(registry.CodePermissionDenied, registry.Fields{}, "this node listens on this machine only: call it localhost, not %q", rules.CutText(host, 64))
	}
	return nil
}

func hostOf(hostPort string) string {
	if host, _, err := net.SplitHostPort(hostPort); err == nil {
		return host
	}
	return strings.Trim(hostPort, "[]")
}

// readRequest reads the body. A form of a browser cannot have this content type.
func readRequest(w http.ResponseWriter, r *http.Request, into protoreflect.Message) error {
	if kind, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type")); kind != "application/json" {
		return invalid("Content-Type", "the request has to be JSON: send the header Content-Type: application/json")
	}
	control := http.NewResponseController(w)
	if err := control.SetReadDeadline(time.Now().Add(readLimit)); err != nil {
		return err
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
	var tooLong *http.MaxBytesError
	switch {
	case errors.As(err, &tooLong):
		limit := uint64(maxBody)
		return registry.Errorf(registry.CodeTooLarge, registry.Fields{Field: "request", Limit: &limit}, "the request has more than the %d bytes allowed", limit)
	case err != nil:
		return invalid("request", "the request did not come whole: %v", err)
	case !utf8.Valid(body):
		return notUTF8(badMember(body, ""))
	}
	if err := control.SetReadDeadline(time.Time{}); err != nil {
		return err
	}
	return readObject(into, json.RawMessage(body), "")
}

func notUTF8(at string) error {
	at = cmp.Or(at, "request")
	return invalid(at, "%s is not valid UTF-8", at)
}

// badMember returns the path of the first member that is not valid UTF-8. Go would read
// another character instead.
func badMember(raw json.RawMessage, path string) string {
	var members map[string]json.RawMessage
	_ = json.Unmarshal(raw, &members) // what is no object has no members
	for _, name := range slices.Sorted(maps.Keys(members)) {
		if !utf8.Valid(members[name]) {
			return badMember(members[name], strings.TrimPrefix(path+"."+name, "."))
		}
	}
	return path
}

// httpStatus has the status for each code that an error of the registry has in
// gRPC. No proxy sends a call again for the one of an unknown outcome.
var httpStatus = map[codes.Code]int{
	codes.InvalidArgument:    http.StatusBadRequest,
	codes.NotFound:           http.StatusNotFound,
	codes.AlreadyExists:      http.StatusConflict,
	codes.FailedPrecondition: http.StatusConflict,
	codes.OutOfRange:         http.StatusGone,
	codes.ResourceExhausted:  http.StatusTooManyRequests,
	codes.Unavailable:        http.StatusServiceUnavailable,
	codes.Unauthenticated:    http.StatusUnauthorized,
	codes.PermissionDenied:   http.StatusForbidden,
	codes.Unimplemented:      http.StatusNotImplemented,
}

// refuse writes the error of a call.
func (h *handler) refuse(w http.ResponseWriter, err error) {
	refusal, ours := wire.ErrorFromStatus(err)
	if !ours {
		refusal = registry.Errorf(registry.CodeOutcomeUnknown, registry.Fields{}, "the call ended without an answer: %v", status.Convert(err).Message())
	}
	code, ok := httpStatus[wire.GRPCCode(refusal.Code)]
	if !ok {
		code = http.StatusInternalServerError
	}
	if refusal.Code == registry.CodeUnauthenticated {
		w.Header().Set("WWW-Authenticate", "Bearer")
	}
	writeError(w, code, refusal)
}

func writeError(w http.ResponseWriter, code int, err error) {
	text, failed := json.Marshal(registry.ErrorToJSON(err))
	if failed != nil {
		text = []byte("{}")
	}
	writeJSON(w, code, text)
}

func writeJSON(w http.ResponseWriter, code int, text []byte) {
	w.Header().Set("Content-Type", "application/json")
	// It fails where there is no connection; then nobody reads the answer.
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(writeLimit))
	w.WriteHeader(code)
	_, _ = w.Write(append(text, '\n'))
}
