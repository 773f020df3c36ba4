package deploycheck

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/rehearsal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/httpapi"
)

// endpoint is the server that the worker under check uses in place of a cluster.
type endpoint struct {
	// url ends with a secret, because other users of the machine must not read the jobs.
	addr, url string
	close     func()
}

const (
	// maxRequestBytes has room for the paths of a job with the most events.
	maxRequestBytes = 128 << 20
	maxPollWait     = 10 * time.Second
)

// listen starts the endpoint on the loopback interface. It calls onNodeRequest for a request that is meant for a node.
func (s *session) listen(onNodeRequest func()) (*endpoint, error) {
	listener, err := new(net.ListenConfig).Listen(context.Background(), "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("listen for the worker: %w", err)
	}
	secret := "/" + rand.Text()
	methods := s.methods()
	serve := func(w http.ResponseWriter, r *http.Request) {
		name, isOurs := strings.CutPrefix(r.URL.Path, secret+httpapi.Prefix)
		if !isOurs {
			const grpcPreface = "PRI"
			if r.Method == grpcPreface || strings.HasPrefix(r.URL.Path, httpapi.Prefix) {
				onNodeRequest()
			}
			http.NotFound(w, r)
			return
		}
		r.Body = http.MaxBytesReader(w, r.Body, maxRequestBytes)
		var body []byte
		err := error(rules.RejectedByCheck(rules.CutText(name, 64)))
		if method := methods[name]; method != nil {
			body, err = method(r)
		}
		respond(w, body, err)
	}
	server := &http.Server{Handler: http.HandlerFunc(serve), ReadHeaderTimeout: time.Minute, ErrorLog: log.New(io.Discard, "", 0)}
	go func() { _ = server.Serve(listener) }() // it ends with Close
	addr := listener.Addr().String()
	return &endpoint{addr: addr, url: "http://" + addr + secret, close: func() { _ = server.Close() }}, nil
}

func respond(w http.ResponseWriter, body []byte, err error) {
	status := http.StatusOK
	if err != nil {
		status = httpapi.Status(registry.CodeOf(err))
		body, _ = json.Marshal(registry.ErrorToJSON(err)) // it has only text and numbers
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(status)
	_, _ = w.Write(body) // the worker may be gone
}

// method returns the body of the response to a request.
type method func(*http.Request) ([]byte, error)

func withJSON[Request any](call func(context.Context, *Request) (any, error)) method {
	return func(r *http.Request) ([]byte, error) {
		request := new(Request)
		body, err := io.ReadAll(r.Body) // the server notices a closed connection only after the end of the body
		if err == nil {
			err = json.Unmarshal(body, request)
		}
		if err != nil {
			return nil, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{}, "cannot decode the request: %v", err)
		}
		response, err := call(r.Context(), request)
		if err != nil {
			return nil, err
		}
		return registry.MarshalJSONText(response)
	}
}

// methods has all that a worker may call.
func (s *session) methods() map[string]method {
	return map[string]method{
		rehearsal.BeginCheck:  withJSON(s.beginCheck),
		rehearsal.PollHistory: withJSON(s.pollHistory),
		rehearsal.EndReplay:   withJSON(s.endReplay),
		"ReadValue":           s.readValue,
		"GetJob":              withJSON(s.getFailedJob),
		"PollJobs":            withJSON(s.pollJobs),
		"HeartbeatJobs":       withJSON(heartbeatJobs),
		"AdvanceJobs":         withJSON(s.advanceJobs),
		"FinishJobs":          withJSON(s.finishJobs),
		"WriteStreams":        withJSON(dropStreams),
	}
}

func (s *session) beginCheck(_ context.Context, in *rehearsal.Handlers) (any, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// The map is replaced, because the loader reads an earlier one without the lock.
	handlers := make(handlerSet)
	maps.Copy(handlers, s.handlers)
	for _, handler := range in.Handlers {
		id := handlerID{handler.Kind, handler.Workflow}
		if other, found := handlers[id]; found { // either worker may get a job
			handler.Checkable = handler.Checkable && other.Checkable
		}
		handlers[id] = handler
	}
	s.handlers = handlers
	s.notify()
	return struct{}{}, nil
}

func (s *session) pollHistory(ctx context.Context, in *rehearsal.Poll) (any, error) {
	ctx, cancel := context.WithTimeout(ctx, maxPollWait)
	defer cancel()
	out := rehearsal.Assignment{StopAtLastCall: !s.Exported}
	handlers := plainHandlers(in.Kinds)
	for _, handler := range in.Workflows {
		handlers = append(handlers, handlerID{handler.Kind, handler.Workflow})
	}
	for _, r := range s.take(ctx, handlers, 1) {
		out.History = r.History
	}
	return out, nil
}

func (s *session) endReplay(_ context.Context, seen *rehearsal.Observation) (any, error) {
	s.end(seen)
	return struct{}{}, nil
}

func (s *session) readValue(r *http.Request) ([]byte, error) {
	query := r.URL.Query()
	life, _ := strconv.ParseUint(query.Get("generation"), 10, 64) // 0 is the current one
	at := registry.ValueLocation{ProcessID: query.Get("job_id"), Entry: query.Get("entry"), Life: life}
	if s.ReadValue == nil || !s.refersTo(at.ProcessID) {
		return nil, rules.RejectedByCheck("ReadValue")
	}
	value, err := s.ReadValue(r.Context(), at)
	if err != nil { // a worker would wait for a store that is unavailable
		return nil, registry.Errorf(registry.CodeNotFound, registry.Fields{}, "%v", err)
	}
	return value, nil
}

// refersTo reports whether a job is in flight, or is the child or the failed job of one that is.
func (s *session) refersTo(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.inFlight {
		if r.FailedJob != nil && r.FailedJob.ID == id {
			return true
		}
		for i := range r.Children {
			if r.Children[i].ID == id {
				return true
			}
		}
	}
	return s.inFlight[id] != nil
}
