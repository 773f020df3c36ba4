//go:build unix && slow

package scenarios

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// Each response of the mock model reports this usage.
const (
	inputTokens  = 70
	outputTokens = 30
)

// conversation is the user's prompt, which tells the mock model what to do.
type conversation struct {
	Job string `json:"job"`
	// Turns has the tool calls of each response, as "TOOL ITEM". The response after them is the
	// answer, which lists the results.
	Turns [][]string `json:"turns"`
}

type chatRequest struct {
	Stream   bool `json:"stream"`
	Messages []struct {
		Role    string `json:"role"`
		Content string `json:"content"`
	} `json:"messages"`
}

type object = map[string]any

// serveModel is a mock of the chat completions API. The nth request of a conversation is the effect
// "model n". The code in that effect's response is an HTTP status.
func (w *world) serveModel(out http.ResponseWriter, r *http.Request) {
	var request chatRequest
	err := json.NewDecoder(r.Body).Decode(&request)
	var talk conversation
	var results []string
	turn := 0
	for _, message := range request.Messages {
		switch message.Role {
		case "user":
			err = json.Unmarshal([]byte(message.Content), &talk)
		case "assistant":
			turn++
		case "tool":
			results = append(results, message.Content)
		}
	}
	if err != nil {
		http.Error(out, err.Error(), http.StatusBadRequest)
		return
	}
	if request.Stream {
		out.Header().Set("Content-Type", "text/event-stream")
	}
	answers := turn >= len(talk.Turns)
	if answers && request.Stream { // a script can then stall the request halfway
		sendChunk(out, object{"role": "assistant", "content": answerPrefix}, nil)
	}
	reply := w.perform(r.Context(), effect{Job: talk.Job, Name: fmt.Sprint("model ", turn+1)})
	if reply.Code != "" {
		sendFailure(out, reply)
		return
	}

	slices.Sort(results) // the frameworks differ in where they put a denied call
	text := strings.Join(results, " | ")
	switch {
	case !answers:
		sendMessage(out, request.Stream, object{"tool_calls": toolCalls(talk.Turns[turn])}, "tool_calls")
	case request.Stream:
		sendMessage(out, true, object{"content": text}, "stop")
	default:
		sendMessage(out, false, object{"content": answerPrefix + text}, "stop")
	}
}

const answerPrefix = "Results: "

// toolCalls gives every call a new ID, as a real model does.
func toolCalls(calls []string) (list []object) {
	for i, call := range calls {
		tool, item, _ := strings.Cut(call, " ")
		function := object{"name": tool, "arguments": fmt.Sprintf(`{"item": %q}`, item)}
		list = append(list, object{"index": i, "id": "call_" + rand.Text(), "type": "function", "function": function})
	}
	return list
}

func sendFailure(out http.ResponseWriter, reply response) {
	status := http.StatusInternalServerError
	_, _ = fmt.Sscan(reply.Code, &status)
	if reply.PauseMs > 0 {
		out.Header().Set("Retry-After", fmt.Sprint(reply.PauseMs/1000))
	}
	out.Header().Set("Content-Type", "application/json")
	out.WriteHeader(status)
	_ = json.NewEncoder(out).Encode(object{"error": object{"message": http.StatusText(status)}})
}

func sendMessage(out http.ResponseWriter, stream bool, message object, finishReason string) {
	message["role"] = "assistant"
	if stream {
		sendChunk(out, message, finishReason)
		fmt.Fprint(out, "data: [DONE]\n\n")
		return
	}
	out.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(out).Encode(completion("chat.completion", "message", message, finishReason))
}

func sendChunk(out http.ResponseWriter, delta object, finishReason any) {
	data, _ := json.Marshal(completion("chat.completion.chunk", "delta", delta, finishReason))
	fmt.Fprintf(out, "data: %s\n\n", data)
	_ = http.NewResponseController(out).Flush() // the worker may have been killed
}

func completion(kind, field string, message object, finishReason any) object {
	choice := object{"index": 0, field: message, "finish_reason": finishReason}
	body := object{"id": "chat", "object": kind, "created": 1, "model": "mock", "choices": []object{choice}}
	if finishReason != nil {
		body["usage"] = object{"prompt_tokens": inputTokens, "completion_tokens": outputTokens, "total_tokens": inputTokens + outputTokens}
	}
	return body
}
