// Package mockmodel is a mock of a language model's chat completions API. There is no model behind it:
// its replies are canned. It streams them token by token, and bills each request, except one that
// repeats an Idempotency-Key.
package mockmodel

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

// Request is the body of POST /v1/chat/completions. It has a system message and a user message.
type Request struct {
	User     string    `json:"user"`
	Messages []Message `json:"messages"`
}

// Message is a message of a chat, or a part of one.
type Message struct {
	Role    string `json:"role,omitempty"`
	Content string `json:"content"`
}

// Chunk is one server-sent event of a reply.
type Chunk struct {
	Choices [1]struct {
		Delta Message `json:"delta"`
	} `json:"choices"`
}

// Charge is one paid call in the response to GET /v1/bill/{user}.
type Charge struct {
	Reply  string `json:"reply"`
	Tokens int    `json:"tokens"`
	// Repeats counts the later requests with the same key, which were free.
	Repeats int `json:"repeats"`

	key string
}

type server struct {
	mu    sync.Mutex
	bills map[string][]Charge // by user
}

// New returns the API's handler.
func New() http.Handler {
	s, mux := &server{bills: make(map[string][]Charge)}, http.NewServeMux()
	mux.HandleFunc("POST /v1/chat/completions", s.complete)
	mux.HandleFunc("GET /v1/bill/{user}", s.bill)
	return mux
}

func (s *server) complete(w http.ResponseWriter, r *http.Request) {
	var request Request
	if err := json.NewDecoder(r.Body).Decode(&request); err != nil || len(request.Messages) != 2 {
		http.Error(w, "expected JSON with a system message and a user message", http.StatusBadRequest)
		return
	}
	reply := s.charge(request, r.Header.Get("Idempotency-Key"))
	w.Header().Set("Content-Type", "text/event-stream")
	for _, token := range tokens(reply) {
		var chunk Chunk
		chunk.Choices[0].Delta.Content = token
		data, _ := json.Marshal(chunk) // strings always encode
		fmt.Fprintf(w, "data: %s\n\n", data)
		if http.NewResponseController(w).Flush() != nil {
			return
		}
		time.Sleep(20 * time.Millisecond)
	}
	fmt.Fprint(w, "data: [DONE]\n\n")
}

// charge bills a new request and returns its reply. For a known key, it returns the earlier reply.
func (s *server) charge(request Request, key string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	bill := s.bills[request.User]
	if i := slices.IndexFunc(bill, func(c Charge) bool { return c.key == key }); i >= 0 && key != "" {
		bill[i].Repeats++
		return bill[i].Reply
	}
	reply := replyTo(request.Messages[0].Content, request.Messages[1].Content)
	s.bills[request.User] = append(bill, Charge{Reply: reply, Tokens: len(tokens(reply)), key: key})
	return reply
}

func (s *server) bill(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	bill := append([]Charge{}, s.bills[r.PathValue("user")]...)
	s.mu.Unlock()
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(bill)
}

func tokens(text string) []string { return strings.SplitAfter(text, " ") }
