package httpapi

import (
	"fmt"
	"net/http"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// followName is the route that serves an output stream as server-sent events, by calling ReadStream
// repeatedly.
const followName = "FollowStream"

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

func (h *handler) serveFollow(w http.ResponseWriter, r *http.Request) {
	token := r.URL.Query().Get("token")
	if h.admitOrigin(w, r) {
		if token == "" {
			writeError(w, http.StatusForbidden, registry.Errorf(registry.CodePermissionDenied, registry.Fields{},
				"a page from another origin needs a stream token: get one with CreateStreamToken on your server"))
			return
		}
		r = r.Clone(r.Context())
		r.Header.Del("Origin")
		r.Header.Del("Sec-Fetch-Site")
	} else if origin := r.Header.Get("Origin"); origin != "" && h.crossOrigin(r) != nil {
		writeError(w, http.StatusForbidden, registry.Errorf(registry.CodePermissionDenied, registry.Fields{},
			"the origin %q may not follow streams: add it to --stream-origins on every node", rules.CutText(origin, 256)))
		return
	}
	if !h.admitMethod(w, r, "follow a stream with GET", http.MethodGet, http.MethodHead, http.MethodOptions) {
		return
	}
	if token != "" { // a request without any credentials would be rejected before its token is seen
		r = r.Clone(r.Context())
		r.Header.Set("Authorization", "Bearer stream")
	}
	h.serveStream(w, r, wire.CallNamed["ReadStream"], (*stream).follow)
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
		response, _, err := s.h.server.Call(s.ctx, s.call.Service, s.call.Name, request)
		if err != nil {
			return err
		}
		page := response.(*pb.ReadStreamResponse)
		var events []byte
		for _, chunk := range page.Chunks {
			events = append(append(append(events, "id: "...), chunk.Cursor...), "\ndata: "...)
			if events, err = appendMessage(events, chunk.ProtoReflect()); err != nil {
				return err
			}
			events = append(events, "\n\n"...)
		}
		state := registry.ProcessState(page.State)
		switch {
		case state.Terminal():
			return s.write(fmt.Sprintf("%sevent: end\ndata: {\"state\":%q}\n\n", events, state))
		case len(events) > 0:
			err = s.write(string(events))
		default: // unlike a comment, this reaches the page; its ID ties a reconnection to this generation
			err = s.write("id: " + page.Cursor + "\nevent: keepalive\ndata: {}\n\n")
		}
		if request.Cursor = page.Cursor; err != nil {
			return err
		}
	}
	return nil
}
