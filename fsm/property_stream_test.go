package fsm_test

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
)

var (
	jobIDs        = []string{"j", "k"}
	streamNames   = []string{"out", "log"}
	streamSources = []string{"a", "b"}
	textSources   = []string{"a", "/1", "b", "/2"}
)

// job returns the registration of a job that has a journal.
func job(id string) registry.ProcessRegistration {
	return registry.ProcessRegistration{
		ID: id, Input: registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON(`1`)},
		Disposition: registry.Rerunnable, Identity: registry.ProcessIdentity{Kind: "mail"},
		EventTypes: []registry.ProcessEventType{declare("work.step", registry.EventSemanticsSpec{})},
	}
}

func stepEntry(id, key, payload string) model.AppendEvent {
	return model.AppendEvent{ProcessID: id, Request: registry.ProcessEventAppendRequest{
		EventType: "work.step", Payload: registry.JSON(payload), Replay: &registry.Replay{Key: key},
	}}
}

// nextStageCall draws what comes next in the life of a job: its registration, a lease, a takeover of
// that lease, its end, its next generation or its deletion.
func (h *harness) nextStageCall(t *rapid.T, id string) *call {
	p := h.model.Processes[id]
	switch {
	case p == nil:
		return write(model.RegisterProcess{Registration: job(id)})
	case p.State == registry.StateCompleted, p.State != registry.StateRunning && rarely(t, "prune"):
		return h.pruneAll()
	case p.State != registry.StateRunning:
		// The model does not know which entries a continue discards, but it keeps results.
		discards := slices.ContainsFunc(p.Events, func(e model.Event) bool {
			return e.EventType == "work.step" && !registry.EqualJSON(e.Payload, registry.JSON(stepResult))
		})
		return continueCall(id, registry.Continuation{Restart: discards || sometimes(t, "restart")})
	case p.Lease.Held && rarely(t, "continue as new"):
		return continueAsNewCall(model.ContinueAsNew{ProcessID: id, Input: registry.JSON(`2`), Fence: fenceOf(p)})
	case p.Lease.Held && sometimes(t, "finish"):
		return write(model.CompleteProcess{ProcessID: id, Output: pick(t, []registry.ProcessAwaitOutput{outputs[4], outputs[5], outputs[0]}, "output")})
	}
	// The next claim supersedes a lease that has no time.
	return write(model.ClaimProcessLease{ProcessID: id, Owner: pick(t, owners, "owner")})
}

const stepResult = `{"kind":"result","value":1}`

// streamEntryCall draws a journal entry that may withdraw a step's text.
func (h *harness) streamEntryCall(t *rapid.T, id string) *call {
	path, n := pick(t, streamSources, "path"), rapid.IntRange(1, 4).Draw(t, "number")
	return write(pick(t, []model.AppendEvent{
		stepEntry(id, "work.outcome:"+path, stepResult),
		stepEntry(id, fmt.Sprintf("work.retry:%d:%s", n, path), fmt.Sprintf(`{"kind":"retry","attempts":%d,"error":{"code":"down"}}`, n)),
		stepEntry(id, "work.outcome:"+path, `{"kind":"failure","error":{"code":"down"}}`),
		stepEntry(id, "work.start:"+path, `{"kind":"timer"}`),
		stepEntry(id, "work.note:"+path, `{"kind":"trace"}`),
	}, "entry"))
}

// writeStreamsCall draws writes that are mostly the next of the current attempt, and otherwise
// repeats or those of an earlier one.
func (h *harness) writeStreamsCall(t *rapid.T, id string) *call {
	op := model.WriteStreams{Discard: rarely(t, "short of memory") && sometimes(t, "really")}
	for range pick(t, []int{1, 1, 2}, "writes") {
		fence := h.fence(t, id)
		if fence == nil || fence.LeaseToken == "" {
			continue
		}
		w := registry.StreamWrite{ProcessID: id, Fence: *fence, Sequence: h.index + 1}
		if rarely(t, "repeat") {
			w.Sequence = rapid.Uint64Range(max(4, h.index)-3, h.index+1).Draw(t, "sequence")
		}
		for i := range rapid.IntRange(1, 3).Draw(t, "texts") {
			w.Texts = append(w.Texts, registry.StreamText{
				Stream: pick(t, streamNames, "stream"), Source: pick(t, textSources, "source"), First: sometimes(t, "first"), Text: fmt.Sprintf("é%d.%d ", h.index, i),
			})
		}
		op.Writes = append(op.Writes, w)
	}
	if len(op.Writes) == 0 {
		return h.nextStageCall(t, id)
	}
	return made(op, func(ctx context.Context, _ *decide.Registry) model.Answer {
		body := &fsm.WriteStreams{Writes: op.Writes, Discard: op.Discard}
		result, err := h.log.Propose(ctx, func(decide.Records) (fsm.Command, error) { return fsm.Command{Body: body}, nil })
		return answerOf(err, func(a *model.Answer) {
			a.Ends = make([]registry.Code, len(op.Writes))
			for _, rejected := range result.RefusedEnds {
				a.Ends[rejected.Index] = rejected.Refusal.Code
			}
		})
	})
}

func (h *harness) expireStreamsCall(t *rapid.T, _ string) *call {
	beforeMs := h.model.ClockMs + 1 - pick(t, []uint64{1, 0, 1000}, "age")
	return h.commandCall(model.ExpireStreams{BeforeMs: beforeMs}, &fsm.ExpireStreams{BeforeMs: beforeMs})
}

var streamGenerators = []generator{
	{"write streams", 8, (*harness).writeStreamsCall},
	{"next stage", 6, (*harness).nextStageCall},
	{"entry", 3, (*harness).streamEntryCall},
	{"expire streams", 1, (*harness).expireStreamsCall},
}

// streamReader follows a stream in the state machine and in the model.
type streamReader struct {
	query registry.StreamQuery
	at    model.StreamCursor
	// got and want number the generations in the sources, because the model has no byte offsets.
	got, want generations
}

// generations has the prefixes of sources in the order of their appearance.
type generations []string

func (g *generations) renumber(chunks []registry.StreamChunk) {
	for i, chunk := range chunks {
		prefix, source, _ := strings.Cut(chunk.Source, "/")
		if !strings.HasPrefix(prefix, "work.") {
			continue
		}
		if !slices.Contains(*g, prefix) {
			*g = append(*g, prefix)
		}
		chunks[i].Source = fmt.Sprintf("work.%d/%s", slices.Index(*g, prefix), source)
	}
}

// newStreamReader sometimes creates a token for the reader.
func (h *harness) newStreamReader(t *rapid.T) *streamReader {
	reader := &streamReader{query: registry.StreamQuery{ProcessID: pick(t, jobIDs, "job"), Stream: pick(t, streamNames, "stream")}}
	if !sometimes(t, "token") {
		return reader
	}
	secret := fmt.Sprint("secret ", h.index)
	op := model.CreateStreamToken{ProcessID: reader.query.ProcessID, Stream: reader.query.Stream, Secret: secret, TTLMs: pick(t, []uint64{3_600_000, 2000}, "ttl")}
	body := &fsm.CreateStreamToken{ProcessID: op.ProcessID, Stream: op.Stream, Hash: sha256.Sum256([]byte(secret)), TTLMs: op.TTLMs}
	h.runBatch(t, []*call{h.commandCall(op, body)})
	reader.query.Token = secret
	return reader
}

// joined merges the chunks that continue the previous one, because a page may split text anywhere.
func joined(chunks []registry.StreamChunk) (merged []registry.StreamChunk) {
	for _, chunk := range chunks {
		chunk.Cursor = ""
		if last := len(merged) - 1; last >= 0 && merged[last].Source == chunk.Source && !chunk.Reset && !chunk.Gap {
			merged[last].Text += chunk.Text
		} else {
			merged = append(merged, chunk)
		}
	}
	return merged
}

// read compares one read, and advances the reader.
func (h *harness) read(t *rapid.T, reader *streamReader) {
	q := reader.query
	got, err := h.registry.ReadStream(t.Context(), q)
	want, code := h.model.ReadStream(q.ProcessID, q.Stream, reader.at, q.Token)
	if done(err).Code != code {
		t.Fatalf("%+v: %v, and the model has %v", q, err, code)
	}
	if code != 0 {
		h.reach.seen("ReadStream " + code.String())
		return
	}
	var chunks []registry.StreamChunk
	for _, piece := range want.Pieces {
		source := piece.Source
		if piece.Begun > 0 {
			source = fmt.Sprintf("work.%d/%s", piece.Begun, source)
			h.reach.seen("a text after a continue as new")
		}
		chunks = append(chunks, registry.StreamChunk{Source: source, Text: piece.Text, Reset: piece.Reset})
		h.reach.seenIf("a reset", piece.Reset && piece.Text != "")
		h.reach.seenIf("a reset without text", piece.Text == "")
		h.reach.seenIf("a reset of a tail", piece.Text == "" && piece.Source[0] == '/')
	}
	if want.Gap {
		chunks = append(chunks, make([]registry.StreamChunk, max(0, 1-len(chunks)))...)
		chunks[0].Gap = true
	}
	reader.got.renumber(got.Chunks)
	reader.want.renumber(chunks)
	if !slices.Equal(joined(got.Chunks), joined(chunks)) || got.State != want.State {
		t.Fatalf("%+v\n got  %+v, %v\n want %+v, %v", q, got.Chunks, got.State, chunks, want.State)
	}
	h.reach.seenIf("a gap", want.Gap)
	h.reach.seenIf("a read of the previous generation", !h.model.Processes[q.ProcessID].Succeeds(want.Next.Life))
	reader.query.Cursor, reader.at = got.Cursor, want.Next
}

// TestStreams_AgreeWithModel follows streams while their jobs change attempts and generations. Like
// a worker, it waits for each call before it makes the next.
func TestStreams_AgreeWithModel(t *testing.T) {
	seen := newReach()
	wanted := map[string][]string{
		"a":          {"reset", "reset without text", "reset of a tail", "gap", "read of the previous generation", "text after a continue as new"},
		"ReadStream": {"NotFound", "LifeEnded", "Unauthenticated"},
	}
	seen.check(t, wanted, func(t *rapid.T) {
		h := newHarness(t, seen)
		h.raiseFormat(t, fsm.NewestFormat)
		h.ids, h.generators, h.weighted = jobIDs, streamGenerators, weighted(streamGenerators)
		var readers []*streamReader
		calls := func(t *rapid.T) {
			for range pick(t, []int{8, 1, 16}, "calls") {
				h.tick(t)
				h.runBatch(t, []*call{h.drawCall(t, pick(t, jobIDs, "job"))})
				h.checkState(t)
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"calls": calls, "more calls": calls,
			"a reader begins":                     func(t *rapid.T) { readers = append(readers, h.newStreamReader(t)) },
			"a new leader starts from a snapshot": h.restartLeader,
			"": func(t *rapid.T) {
				for _, reader := range readers {
					if rapid.Bool().Draw(t, "reads") {
						h.read(t, reader)
					}
				}
			},
		})
		for _, id := range jobIDs {
			for _, name := range streamNames {
				h.read(t, &streamReader{query: registry.StreamQuery{ProcessID: id, Stream: name}})
			}
		}
		h.check(t)
	})
}
