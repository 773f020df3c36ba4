package httpapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// streams lists the methods served as server-sent events (SSE). Each event's ID resumes the stream
// on any node; browsers resend it automatically as Last-Event-ID.
var streams = map[string]func(*stream) error{
	"WatchEvents":  (*stream).watchEvents,
	"WatchChanges": (*stream).watchChanges,
}

// stream is an open SSE response.
type stream struct {
	ctx   context.Context
	w     http.ResponseWriter
	r     *http.Request
	h     *handler
	call  *wire.Call
	begun bool
}

// errHeadersOnly ends the stream of a HEAD request once it is known that a GET would succeed.
var errHeadersOnly = errors.New("a response to HEAD has no content")

func (h *handler) serveStream(w http.ResponseWriter, r *http.Request, call *wire.Call, serve func(*stream) error) {
	s := &stream{ctx: transport.HTTPContext(r), w: w, r: r, h: h, call: call}
	err := h.admit(s.ctx, w, r, call)
	if err == nil {
		err = serve(s)
	}
	if err == nil || errors.Is(err, errHeadersOnly) {
		return
	}
	refusal, ours := wire.ErrorFromStatus(err)
	// EventSource gives up for good after any status but 200, so it gets a transient error as an event.
	eventSource := r.Method == http.MethodGet && r.Header.Get("Accept") == "text/event-stream"
	switch {
	case ours && (s.begun || eventSource && retry.Transient(refusal)):
		s.sendError(refusal)
	case !s.begun:
		h.refuse(w, err)
	}
}

// read decodes the arguments from a JSON body or, because EventSource cannot send a body, from the
// query of a GET.
func (s *stream) read(into protoreflect.Message) error {
	if s.r.Method == http.MethodPost {
		return s.h.readRequest(s.w, s.r, into)
	}
	return readQuery(s.r, into)
}

func readQuery(r *http.Request, into protoreflect.Message) error {
	members := make(map[string]json.RawMessage)
	for name, values := range r.URL.Query() {
		if !utf8.ValidString(values[0]) {
			return notUTF8(name)
		}
		members[name] = json.RawMessage(values[0])
		if field := into.Descriptor().Fields().ByName(protoreflect.Name(name)); field != nil && (field.Kind() == protoreflect.StringKind || field.Kind() == protoreflect.MessageKind) {
			members[name] = jsontext.AppendString(nil, values[0])
		}
	}
	text, err := json.Marshal(members)
	if err != nil {
		return invalid("query", "cannot parse the query: %v", err)
	}
	return decodeRequest(into, text)
}

// send writes one event. If data is nil, it only advances the event ID.
func (s *stream) send(id string, data []byte) error {
	text := "id: " + id + "\n"
	if data != nil {
		text += "data: " + strings.ReplaceAll(string(data), "\n", "\ndata: ") + "\n"
	}
	return s.write(text + "\n")
}

// sendError reports why the stream is closing, in an event of type "ended".
func (s *stream) sendError(err error) {
	if text, failed := json.Marshal(registry.ErrorToJSON(err)); failed == nil {
		_ = s.write("event: ended\ndata: " + string(text) + "\n\n")
	}
}

func (s *stream) write(text string) error { return s.writeBytes([]byte(text)) }

func (s *stream) writeBytes(text []byte) error {
	control := http.NewResponseController(s.w)
	if !s.begun {
		s.begun = true
		s.w.Header().Set("Content-Type", "text/event-stream")
		s.w.Header().Set("X-Accel-Buffering", "no") // or nginx holds the events back
	}
	if s.r.Method == http.MethodHead {
		return errHeadersOnly
	}
	if err := control.SetWriteDeadline(time.Now().Add(writeLimit)); err != nil {
		return err
	}
	if _, err := s.w.Write(text); err != nil {
		return err
	}
	return control.Flush()
}

// silence is an SSE comment, sent as a keepalive.
const silence = ":\n\n"

// pagesAhead is the flow control window, in pages of events.
const pagesAhead = 2

// watchEvents streams the events of one process. Event IDs have the form GENERATION.SEQUENCE.
func (s *stream) watchEvents() error {
	watch := &pb.EventWatch{}
	if err := s.read(watch.ProtoReflect()); err != nil {
		return err
	}
	if last := s.r.Header.Get("Last-Event-ID"); last != "" {
		life, sequence, ok := strings.Cut(last, ".")
		var err1, err2 error
		watch.Life, err1 = strconv.ParseUint(life, 10, 64)
		watch.AfterSequence, err2 = strconv.ParseUint(sequence, 10, 64)
		if !ok || err1 != nil || err2 != nil {
			return invalid("Last-Event-ID", "%q is not an event ID of this stream", last)
		}
	}
	watch.Id, watch.Credit, watch.LargeValues = 1, pagesAhead, watch.LargeValues || wire.Accepts(s.ctx, wire.LargeValues)
	asked := make(chan proto.Message, 2*pagesAhead)
	asked <- &pb.WatchEventsRequest{Add: []*pb.EventWatch{watch}}
	return s.h.server.Stream(s.ctx, s.call.Service, s.call.Name, asked, func(message proto.Message) error {
		watched := message.(*pb.WatchEventsResponse).GetWatched()
		if len(watched) == 0 {
			return s.write(silence)
		}
		for _, page := range watched {
			if page.GetEnded() != nil {
				return wire.ErrorFromPB(page.GetEnded())
			}
			if err := s.sendEvents(page, watch.AfterSequence); err != nil {
				return err
			}
			if len(page.GetEvents()) > 0 {
				asked <- &pb.WatchEventsRequest{Credit: []*pb.WatchCredit{{Id: 1, Pages: 1}}}
			}
		}
		return nil
	})
}

func (s *stream) sendEvents(page *pb.WatchedEvents, after uint64) error {
	if len(page.GetEvents()) == 0 {
		return s.send(fmt.Sprintf("%d.%d", page.GetLife(), after), nil)
	}
	for _, event := range page.GetEvents() {
		text, err := appendMessage(nil, event.ProtoReflect())
		if err != nil {
			return err
		}
		if err := s.send(fmt.Sprintf("%d.%d", page.GetLife(), event.GetSequence()), text); err != nil {
			return err
		}
	}
	return nil
}

// watchChanges streams pages of changes. Each event ID is the cursor after its page.
func (s *stream) watchChanges() error {
	request := &pb.WatchChangesRequest{}
	if err := s.read(request.ProtoReflect()); err != nil {
		return err
	}
	if last := s.r.Header.Get("Last-Event-ID"); last != "" {
		after, err := registry.ParseChangeCursor(last)
		if err != nil {
			return err
		}
		request.After = wire.ChangeCursorToPB(after)
	}
	return s.h.server.Stream(s.ctx, s.call.Service, s.call.Name, only(request), func(message proto.Message) error {
		page := message.(*pb.WatchChangesResponse)
		if page.GetCursor() == nil {
			return s.write(silence)
		}
		text, err := appendMessage(nil, page.ProtoReflect())
		if err != nil {
			return err
		}
		return s.send(wire.ChangeCursorFromPB(page.GetCursor()).String(), text)
	})
}

// only returns the messages of a caller that sends one.
func only(request proto.Message) <-chan proto.Message {
	sent := make(chan proto.Message, 1)
	sent <- request
	close(sent)
	return sent
}
