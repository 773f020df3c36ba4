package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/holdfast-registry/holdfast/examples/agent/mockmodel"
	"github.com/holdfast-registry/holdfast/work"
)

// model is a client of a chat completions API.
type model struct{ url string }

// complete writes the model's reply to live as it arrives, and returns all of it. ctx must be a step's.
func (m model) complete(ctx context.Context, user, instructions, question string, live io.Writer) (string, error) {
	body, err := json.Marshal(mockmodel.Request{User: user, Messages: []mockmodel.Message{
		{Role: "system", Content: instructions}, {Role: "user", Content: question},
	}})
	if err != nil {
		return "", err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, m.url+"/v1/chat/completions", bytes.NewReader(body))
	if err != nil {
		return "", err
	}
	// The key is the same whenever this step runs, so a call that a crash interrupted is paid once.
	request.Header.Set("Idempotency-Key", work.IdempotencyKey(ctx))
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("model: %s", response.Status)
	}

	var reply strings.Builder
	lines := bufio.NewScanner(response.Body)
	for lines.Scan() {
		data, ok := strings.CutPrefix(lines.Text(), "data: ")
		if !ok {
			continue
		}
		if data == "[DONE]" {
			return reply.String(), nil
		}
		var chunk mockmodel.Chunk
		if err := json.Unmarshal([]byte(data), &chunk); err != nil {
			return "", err
		}
		if _, err := io.WriteString(io.MultiWriter(&reply, live), chunk.Choices[0].Delta.Content); err != nil {
			return "", err
		}
	}
	return "", fmt.Errorf("model: incomplete reply: %w", cmp.Or(lines.Err(), io.ErrUnexpectedEOF))
}

// bill returns what the model has charged a user.
func (m model) bill(user string) (charges []mockmodel.Charge, err error) {
	response, err := http.Get(m.url + "/v1/bill/" + user)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	err = json.NewDecoder(response.Body).Decode(&charges)
	return charges, err
}
