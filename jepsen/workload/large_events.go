package workload

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	padBytes = 64 << 10
	// paddedEvents make 24 MiB: more than a log file holds, and a bound for long runs.
	paddedEvents = 384
	// paddedUses keeps the events of a process within one page.
	paddedUses = 12
)

// heavyTurn appends a large event, until the state is large, or makes a small write that
// must happen once.
func (a *actor) heavyTurn(ctx context.Context) {
	if a.random.IntN(3) == 0 || a.places.padded.Load() >= paddedEvents {
		a.onceTurn(ctx)
		return
	}
	id := a.places.use(a.place("heavy"), paddedUses)
	if !a.register(ctx, id, registry.FencingOptional) {
		return
	}
	call := a.entry(id, nil)
	call.Request.Payload = fmt.Appendf(nil, `{"by":%q,"count":%d%s`, a.client.name, a.count, emptyPad)
	if a.client.Do(ctx, call).Answer.Event != nil {
		a.places.padded.Add(1)
	}
}

// A payload that ends in emptyPad is sent with padBytes in its pad. The history has the short
// form, or it would take hundreds of MB. A pad that comes back with a wrong byte is not taken
// out, so the checkers see an event that nobody sent.
const padKey, padEnd = `,"pad":"`, `"}`
const emptyPad = padKey + padEnd

// padded fills the pad with bytes that follow from the payload, and hardly compress.
func padded(short registry.JSON) registry.JSON {
	noise := make([]byte, base64.RawURLEncoding.DecodedLen(padBytes))
	_, _ = rand.NewChaCha8(sha256.Sum256(short)).Read(noise) // it never fails
	return append(base64.RawURLEncoding.AppendEncode(slices.Clone(short[:len(short)-len(padEnd)]), noise), padEnd...)
}

// withPad returns the call as it is sent.
func withPad(call model.Op) model.Op {
	appended, ok := call.(model.AppendEvent)
	if !ok || !bytes.HasSuffix(appended.Request.Payload, []byte(emptyPad)) {
		return call
	}
	appended.Request.Payload = padded(appended.Request.Payload)
	return appended
}

// withoutPads returns the answer as it is recorded.
func withoutPads(answer model.Answer) model.Answer {
	shorten := func(event *registry.ProcessEvent) {
		head, _, found := bytes.Cut(event.Payload, []byte(padKey))
		if !found {
			return
		}
		if short := slices.Concat(head, []byte(emptyPad)); bytes.Equal(padded(short), event.Payload) {
			event.Payload = short
		}
	}
	if answer.Event != nil {
		shorten(answer.Event)
	}
	for i := range answer.Events {
		shorten(&answer.Events[i])
	}
	return answer
}
