// Package httpapi serves a node's API as JSON over HTTP, for languages without a Holdfast client.
// Each RPC is a POST to its method name:
//
//	POST /api/v1/GetProcess
//	{"process_id":"job-7"}
//
// Values use the JSON encoding of package registry, and watches are served as server-sent events.
// Calls pass through the same interceptors as gRPC calls; see [transport.Server.Call].
// The Jobs service is also described by an OpenAPI document at [OpenAPIPath].
package httpapi

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// Prefix is the URL path prefix of all methods.
const Prefix = "/api/v1/"

// PublicPrefix is the URL path prefix of the routes that are safe to expose through a reverse proxy.
// They always need a stream token, even on a node without certificates, and accept nothing else.
const PublicPrefix = "/public/v1/"

// AnswerHeader is the response header that carries the [registry.AnswerInfo] as JSON.
const AnswerHeader = "Holdfast-Answer"

const (
	// maxBody fits the largest request, with room for JSON escapes.
	maxBody = 2 * registry.MaxRequestBytes
	// readLimit bounds reading the request, writeLimit writing the response, and callLimit the call
	// itself. A long poll's wait is added to callLimit.
	readLimit  = 10 * time.Second
	writeLimit = 10 * time.Second
	callLimit  = time.Minute
	// decodingSlots is how many large bodies are decoded at a time.
	decodingSlots = 2
)

// New returns the handler for all paths under [Prefix] and [PublicPrefix]. Serve the former through [CheckHost].
func New(server *transport.Server) http.Handler { return NewWithStreamOrigins(server, nil) }

// NewWithStreamOrigins is like [New], but lets pages from the given origins, such as
// "https://app.example", follow output streams with a stream token.
func NewWithStreamOrigins(server *transport.Server, origins []string) http.Handler {
	return &handler{server: server, streamOrigins: origins, decoding: make(chan struct{}, decodingSlots)}
}

type handler struct {
	server        *transport.Server
	streamOrigins []string
	// sameOrigin detects cross-origin browser requests.
	sameOrigin http.CrossOriginProtection
	// decoding holds a token for each large body that is being decoded. Its memory is charged only
	// afterwards.
	decoding chan struct{}
}

// ServeHTTP implements http.Handler.
func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if r.URL.Path == OpenAPIPath {
		h.serveOpenAPI(w, r)
		return
	}
	if r.URL.Path == Prefix+followName {
		h.serveFollow(w, r)
		return
	}
	if strings.HasPrefix(r.URL.Path, PublicPrefix) {
		h.servePublic(w, r)
		return
	}
	call := wire.CallNamed[strings.TrimPrefix(r.URL.Path, Prefix)]
	if call == nil || call.Stream && streams[call.Name] == nil && transfers[call.Name] == nil {
		writeError(w, http.StatusNotFound, registry.Errorf(registry.CodeUnsupported, registry.Fields{}, "unknown method %q: the path must be %s followed by a method name", r.URL.Path, Prefix))
		return
	}
	allowed := []string{http.MethodOptions, http.MethodPost}
	if call.Stream && call.Name != "UploadValue" {
		allowed = []string{http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodPost}
	}
	if !h.admitSite(w, r) || !admitMethod(w, r, "call "+call.Name+" with POST", allowed...) {
		return
	}
	if serve := streams[call.Name]; serve != nil {
		h.serveStream(w, r, call, serve)
		return
	}
	if err := h.serveCall(w, r, call); err != nil {
		h.refuse(w, err)
	}
}

// responseBuffer fits a poll of 100 small jobs. A larger response allocates its own memory.
type responseBuffer [64 << 10]byte

var responseBuffers = sync.Pool{New: func() any { return new(responseBuffer) }}

// serveCall serves a method that has one response. It returns an error only if it has written nothing.
func (h *handler) serveCall(w http.ResponseWriter, r *http.Request, call *wire.Call) error {
	ctx := transport.HTTPContext(r)
	if err := h.admit(ctx, w, r, call); err != nil {
		return err
	}
	if call.Stream {
		return transfers[call.Name](h, ctx, w, r, call)
	}
	request := call.Request.New()
	if err := h.readRequest(w, r, request); err != nil {
		return err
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
		return err
	}
	buffer := responseBuffers.Get().(*responseBuffer)
	defer responseBuffers.Put(buffer)
	text, err := appendAnswer(buffer[:0], answer.ProtoReflect())
	if err != nil {
		return err
	}
	writeJSON(w, http.StatusOK, text)
	return nil
}

// admitSite reports whether the request is to be served. Otherwise it has rejected it as coming from
// another site, which must not use the browser's client certificate, or reach a node without TLS.
func (h *handler) admitSite(w http.ResponseWriter, r *http.Request) bool {
	err := h.crossOrigin(r)
	if err != nil {
		writeError(w, http.StatusForbidden, registry.Errorf(registry.CodePermissionDenied, registry.Fields{}, "cross-origin requests are not allowed: %v", err))
	}
	return err == nil
}

// admitMethod reports whether the request is to be served. Otherwise it has responded: to OPTIONS, or
// with the advice to a method that is not allowed.
func admitMethod(w http.ResponseWriter, r *http.Request, advice string, allowed ...string) bool {
	switch {
	case r.Method == http.MethodOptions:
		w.Header().Set("Allow", strings.Join(allowed, ", "))
		w.WriteHeader(http.StatusNoContent)
	case !slices.Contains(allowed, r.Method):
		w.Header().Set("Allow", strings.Join(allowed, ", "))
		writeError(w, http.StatusMethodNotAllowed, invalid("", "%s", advice))
	default:
		return true
	}
	return false
}

func (h *handler) crossOrigin(r *http.Request) error {
	post := *r // reads are protected too
	post.Method = http.MethodPost
	return h.sameOrigin.Check(&post)
}

// httpStatus maps gRPC codes to HTTP status codes. OutcomeUnknown falls through to 500, which
// proxies do not retry.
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

// Status returns the HTTP status of a call that fails with an error code.
func Status(code registry.Code) int {
	return cmp.Or(httpStatus[wire.GRPCCode(code)], http.StatusInternalServerError)
}

// refuse writes the error of a call.
func (h *handler) refuse(w http.ResponseWriter, err error) {
	refusal, ours := wire.ErrorFromStatus(err)
	if !ours {
		refusal = registry.Errorf(registry.CodeOutcomeUnknown, registry.Fields{}, "the call finished without a response: %v", status.Convert(err).Message())
	}
	code := Status(refusal.Code)
	if refusal.Code == registry.CodeUnauthenticated {
		w.Header().Set("WWW-Authenticate", `Bearer realm="holdfast"`)
	}
	// The header counts whole seconds. Rounding down would invite a retry that comes too early.
	if ms := refusal.Fields.RetryAfterMs; ms != nil {
		w.Header().Set("Retry-After", strconv.FormatUint((*ms+999)/1000, 10))
	} else if code == http.StatusServiceUnavailable {
		w.Header().Set("Retry-After", "1")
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
	writeBody(w, code, append(text, '\n'))
}

func writeBody(w http.ResponseWriter, code int, body []byte) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(body))) // chunks would take one more write
	// This fails only without a connection, in which case the response has no reader.
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(writeLimit))
	w.WriteHeader(code)
	_, _ = w.Write(body)
}
