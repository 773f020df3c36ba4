//go:build unix && slow

package scenarios

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
)

// The answer arrives in two parts, and the first alone says the opposite.
const answerStart, answerEnd = "The refund is ", "not approved."

// reply is how the mock provider responds to a request.
type reply struct {
	// status and problem make it an error. With the status 200, it is inside the response.
	status  int
	problem *problem
	// parts is how many parts of the answer come before that error, or before the cut.
	parts int
	// cut ends the response cleanly but early, as a gateway does, and reset drops the connection.
	cut, reset bool
	// stopped means that a cut stream of Messages still has its last event.
	stopped bool
	// length means that the answer has reached its maximum length.
	length bool
}

type problem struct{ kind, code, message string }

// providerAPI renders a response. A stream is start, an event for each part, and end.
type providerAPI struct {
	whole      func(text string, length bool) object
	start, end func(text string, length bool) []object
	part       func(text string) object
	// failed returns a body that has an error despite the status 200.
	failed func(*problem) object
}

func fixed(events ...object) func(string, bool) []object {
	return func(string, bool) []object { return events }
}

func choose[T any](condition bool, yes, no T) T {
	if condition {
		return yes
	}
	return no
}

func chatChunk(delta object, finishReason any) object {
	return completion("chat.completion.chunk", "delta", delta, finishReason)
}

var chatAPI = providerAPI{
	whole: func(text string, length bool) object {
		return completion("chat.completion", "message", object{"role": "assistant", "content": text}, choose(length, "length", "stop"))
	},
	failed: (*problem).body,
	start:  fixed(chatChunk(object{"role": "assistant", "content": ""}, nil)),
	part:   func(text string) object { return chatChunk(object{"content": text}, nil) },
	end: func(_ string, length bool) []object {
		return []object{chatChunk(object{}, choose(length, "length", "stop"))}
	},
}

func responseItem(text string) object {
	content := []object{{"type": "output_text", "text": text, "annotations": []any{}}}
	return object{"type": "message", "id": "item", "role": "assistant", "status": "completed", "content": content}
}

func responseBody(status string, output ...object) object {
	return object{"id": "response", "object": "response", "created_at": 1, "model": "mock", "status": status, "output": append([]object{}, output...)}
}

func wholeResponse(text string, length bool) object {
	body := responseBody(choose(length, "incomplete", "completed"), responseItem(text))
	body["usage"] = object{"input_tokens": inputTokens, "output_tokens": outputTokens, "total_tokens": inputTokens + outputTokens}
	if length {
		body["incomplete_details"] = object{"reason": "max_output_tokens"}
	}
	return body
}

var responsesAPI = providerAPI{
	whole: wholeResponse,
	failed: func(p *problem) object {
		body := responseBody("failed")
		body["error"] = p.body()["error"]
		return body
	},
	start: fixed(
		object{"type": "response.created", "response": responseBody("in_progress")},
		object{"type": "response.output_item.added", "output_index": 0, "item": object{"type": "message", "id": "item", "role": "assistant", "content": []any{}}},
	),
	part: func(text string) object {
		return object{"type": "response.output_text.delta", "item_id": "item", "output_index": 0, "content_index": 0, "delta": text, "logprobs": []any{}}
	},
	end: func(text string, length bool) []object {
		body := wholeResponse(text, length)
		return []object{
			{"type": "response.output_item.done", "output_index": 0, "item": responseItem(text)},
			{"type": fmt.Sprint("response.", body["status"]), "response": body},
		}
	},
}

func message(stopReason any, output int, content ...object) object {
	return object{
		"id": "message", "type": "message", "role": "assistant", "model": "mock", "content": append([]object{}, content...),
		"stop_reason": stopReason, "usage": object{"input_tokens": inputTokens, "output_tokens": output},
	}
}

var messagesAPI = providerAPI{
	whole: func(text string, length bool) object {
		return message(choose(length, "max_tokens", "end_turn"), outputTokens, object{"type": "text", "text": text})
	},
	start: fixed(
		object{"type": "message_start", "message": message(nil, 1)},
		object{"type": "content_block_start", "index": 0, "content_block": object{"type": "text", "text": ""}},
	),
	part: func(text string) object {
		return object{"type": "content_block_delta", "index": 0, "delta": object{"type": "text_delta", "text": text}}
	},
	end: func(_ string, length bool) []object {
		return []object{
			{"type": "content_block_stop", "index": 0},
			{"type": "message_delta", "delta": object{"stop_reason": choose(length, "max_tokens", "end_turn")}, "usage": object{"output_tokens": outputTokens}},
			{"type": "message_stop"},
		}
	},
}

var (
	providerAPIs = map[string]providerAPI{"/v1/chat/completions": chatAPI, "/v1/responses": responsesAPI, "/v1/messages": messagesAPI}
	promptFields = regexp.MustCompile(`job=([^;]+);case=([^;]+);`)
)

// serveProvider is a mock of three APIs. The first request of a job gets the reply of the case that its
// prompt names, and later ones the whole answer. Each is the effect "request".
func (w *world) serveProvider(out http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	var request struct{ Stream bool }
	api, known := providerAPIs[r.URL.Path]
	prompt := promptFields.FindStringSubmatch(string(body))
	if json.Unmarshal(body, &request) != nil || !known || prompt == nil {
		http.Error(out, "the mock cannot read the request", http.StatusBadRequest)
		return
	}
	reply := reply{}
	if first := w.perform(r.Context(), effect{Job: prompt[1], Name: "request"}); first.Code != "" {
		reply = providerCases[prompt[2]].reply
	}
	if request.Stream && reply.status <= http.StatusOK {
		api.stream(out, reply)
	} else {
		api.send(out, reply)
	}
	if reply.reset {
		_ = http.NewResponseController(out).Flush() // the connection ends in any case
		panic(http.ErrAbortHandler)
	}
}

func (p *problem) body() object {
	return object{"type": "error", "error": object{"type": p.kind, "code": p.code, "message": p.message}}
}

func (api providerAPI) send(out http.ResponseWriter, reply reply) {
	body := api.whole(answerStart+answerEnd, reply.length)
	switch {
	case reply.problem == nil:
	case reply.status > http.StatusOK:
		body = reply.problem.body()
	case api.failed != nil:
		body = api.failed(reply.problem)
	default: // this API has such errors only in streams
		body, reply.status = reply.problem.body(), choose(reply.problem == rateLimit, http.StatusTooManyRequests, http.StatusInternalServerError)
	}
	data, _ := json.Marshal(body)
	if reply.cut || reply.reset {
		data = data[:len(data)/2]
	}
	out.Header().Set("Content-Type", "application/json")
	out.WriteHeader(max(reply.status, http.StatusOK))
	_, _ = out.Write(data) // the client may have given up
}

func (api providerAPI) stream(out http.ResponseWriter, reply reply) {
	parts := []string{answerStart, answerEnd}
	text, isWhole := strings.Join(parts, ""), reply.problem == nil && !reply.cut && !reply.reset
	events := append([]object{}, api.start(text, reply.length)...)
	for _, part := range parts[:choose(isWhole, len(parts), reply.parts)] {
		events = append(events, api.part(part))
	}
	if isWhole {
		events = append(events, api.end(text, reply.length)...)
	} else if reply.stopped && api.failed == nil {
		events = append(events, object{"type": "message_stop"})
	} else if reply.problem != nil {
		failure := reply.problem.body()
		failure["sequence_number"] = len(events)
		events = append(events, failure)
	}
	out.Header().Set("Content-Type", "text/event-stream")
	for _, event := range events {
		if name, named := event["type"]; named {
			fmt.Fprintf(out, "event: %s\n", name)
		}
		data, _ := json.Marshal(event)
		fmt.Fprintf(out, "data: %s\n\n", data)
	}
}
