package httpapi

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/internal/footprint"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// followName is the route that serves an output stream as server-sent events, by calling ReadStream
// repeatedly.
const followName = "FollowStream"

const readStreamName = "ReadStream"

// followWaitMs is the time between keepalive events.
const followWaitMs = 5000

// admitOrigin reports whether a request comes from a listed origin, and lets its page read the response,
// errors included. It never allows credentials, so a browser's certificate or cookies gain it nothing.
func (h *handler) admitOrigin(w http.ResponseWriter, r *http.Request) bool {
	w.Header().Add("Vary", "Origin")
	origin := r.Header.Get("Origin")
	if origin == "" || !slices.Contains(h.streamOrigins, origin) {
		return false
	}
	w.Header().Set("Access-Control-Allow-Origin", origin)
	w.Header().Set("Access-Control-Allow-Headers", "Last-Event-ID")
	return true
}

// rejectOrigin reports whether it has rejected a request from the page of an origin that is not listed.
func (h *handler) rejectOrigin(w http.ResponseWriter, r *http.Request) bool {
	origin := r.Header.Get("Origin")
	if origin == "" || h.crossOrigin(r) == nil {
		return false
	}
	writeError(w, http.StatusForbidden, registry.Errorf(registry.CodePermissionDenied, registry.Fields{},
		"the origin %q may not follow streams: add it to --stream-origins on every node", rules.CutText(origin, 256)))
	return true
}

// streamToken returns the token of a request. It does not parse a query that is too long for a caller
// without credentials.
func streamToken(r *http.Request) string {
	if len(r.URL.RawQuery) > footprint.MaxAnonymousBytes {
		return ""
	}
	return r.URL.Query().Get("token")
}

// serveFollow serves the route under [Prefix], which also accepts the credentials of the API.
func (h *handler) serveFollow(w http.ResponseWriter, r *http.Request) {
	if h.admitOrigin(w, r) {
		if streamToken(r) == "" {
			writeError(w, http.StatusForbidden, registry.Errorf(registry.CodePermissionDenied, registry.Fields{},
				"a page from another origin needs a stream token: get one with CreateStreamToken on your server"))
			return
		}
		r = r.Clone(r.Context())
		r.Header.Del("Origin")
		r.Header.Del("Sec-Fetch-Site")
	} else if h.rejectOrigin(w, r) {
		return
	}
	if h.admitSite(w, r) && admitFollow(w, r) {
		h.serveStream(w, r, wire.CallNamed[readStreamName], (*stream).follow)
	}
}

// servePublic serves the paths under [PublicPrefix].
func (h *handler) servePublic(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != PublicPrefix+followName {
		writeError(w, http.StatusNotFound, registry.Errorf(registry.CodeUnsupported, registry.Fields{}, "unknown path: the only public one is %s", PublicPrefix+followName))
		return
	}
	if !h.admitOrigin(w, r) && h.rejectOrigin(w, r) || !admitFollow(w, r) {
		return
	}
	if streamToken(r) == "" {
		h.refuse(w, wire.ErrorToStatus(registry.Errorf(registry.CodeUnauthenticated, registry.Fields{},
			"this route needs a stream token in the parameter token: get one with CreateStreamToken on your server")))
		return
	}
	h.serveStream(w, r, wire.CallNamed[readStreamName], (*stream).follow)
}

func admitFollow(w http.ResponseWriter, r *http.Request) bool {
	return admitMethod(w, r, "follow a stream with GET", http.MethodGet, http.MethodHead, http.MethodOptions)
}

// follow sends each chunk as an event whose ID is its cursor, and an event of type "end" after the last.
func (s *stream) follow() error {
	request := new(pb.ReadStreamRequest)
	if err := s.read(request.ProtoReflect()); err != nil {
		return err
	}
	if last := s.r.Header.Get("Last-Event-ID"); last != "" {
		request.Cursor = last
	}
	for request.WaitMs = 0; s.ctx.Err() == nil; request.WaitMs = followWaitMs {
		page, err := s.sendPage(request)
		if err != nil || registry.ProcessState(page.State).Terminal() {
			return err
		}
		request.Cursor = page.Cursor
	}
	return nil
}

// sendPage reads the next page of a stream, and sends it.
func (s *stream) sendPage(request *pb.ReadStreamRequest) (*pb.ReadStreamResponse, error) {
	// The server charges a large response until the context of its call is canceled.
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	response, _, err := s.h.server.Call(ctx, s.call.Service, s.call.Name, request)
	if err != nil {
		return nil, err
	}
	page := response.(*pb.ReadStreamResponse)
	var events []byte
	for _, chunk := range page.Chunks {
		events = fmt.Appendf(events, "id: %s\ndata: ", chunk.Cursor)
		if events, err = appendMessage(events, chunk.ProtoReflect()); err != nil {
			return nil, err
		}
		events = append(events, "\n\n"...)
	}
	switch state := registry.ProcessState(page.State); {
	case state.Terminal():
		events = fmt.Appendf(events, "event: end\ndata: {\"state\":%q}\n\n", state)
	case len(events) == 0: // unlike a comment, this reaches the page; its ID ties a reconnection to this generation
		events = fmt.Appendf(events, "id: %s\nevent: keepalive\ndata: {}\n\n", page.Cursor)
	}
	return page, s.writeBytes(events)
}
