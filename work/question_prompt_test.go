package work_test

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

func (s *scenario) questions() (open []registry.OpenQuestion) {
	s.Helper()
	for question, err := range work.Questions(s.Context(), s.r.(registry.Questions), registry.QuestionFilter{Kind: "job"}) {
		check(s.T, err)
		open = append(open, question)
	}
	return open
}

// question returns the only open question, once the job waits for it.
func (s *scenario) question() registry.OpenQuestion {
	s.Helper()
	s.suspends()
	open := s.questions()
	if len(open) != 1 {
		s.Fatalf("the open questions are %+v", open)
	}
	return open[0]
}

func (s *scenario) answer(number uint64, value any) error {
	return work.Answer(s.Context(), s.r, "job", number, value)
}

func asking[T any](prompt work.Prompt) scenarioHandler {
	return func(ctx context.Context, s script) (any, error) {
		return work.QuestionWith[T](ctx, s.run, "approve", time.Hour, prompt).Await(ctx)
	}
}

func TestQuestionWith_IsListedWithItsPromptInEveryRound(t *testing.T) {
	playBoth(t, asking[bool](work.Prompt{Title: "Refund?", Payload: map[string]any{"cents": uint64(1<<53 + 1)}}), func(s *scenario) {
		first := s.question()
		check(t, s.answer(first.Number, "not a boolean"))
		second := s.question()
		if second.Number == first.Number || second.DeadlineMs != first.DeadlineMs || first.DeadlineMs != first.AskedAtMs+3_600_000 {
			t.Errorf("the rounds are %+v and %+v", first, second)
		}
		for _, q := range []registry.OpenQuestion{first, second} {
			if q.Title != "Refund?" || string(q.Payload) != `{"cents":9007199254740993}` || string(q.Schema) != `{"type":"boolean"}` {
				t.Errorf("the question is %+v", q)
			}
		}
		check(t, s.answer(second.Number, true))
		if open := s.questions(); len(open) > 0 {
			t.Errorf("after the answer, %+v is open", open)
		}
		s.completes("true")
	})
}

// Covers G24.
func TestQuestionWith_AnAnswerDoesNotApplyToAnotherPayload(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		cents := 500
		if s.deployed.Load() {
			cents = 90_000
		}
		if _, err := asking[bool](work.Prompt{Payload: cents})(ctx, s); err != nil {
			return nil, err
		}
		return cents, s.do(ctx, "refund", nil)
	}, func(s *scenario) {
		number := s.question().Number
		s.deployed.Store(true)
		check(t, s.answer(number, true))
		time.Sleep(time.Minute)
		if failure := s.record().Runs.LastFailure; failure == nil || failure.Code != work.FailureStepChanged {
			t.Errorf("the last failure is %+v", failure)
		}
		s.did("")
		s.deployed.Store(false)
		s.completes("500")
	})
}

func TestQuestionWith_ComparesThePayloadAlsoAfterTheAnswer(t *testing.T) {
	for _, test := range []struct{ before, after, differs string }{
		{`500`, `90000`, "payload,"},
		{`{"items":[{"cents":500}]}`, `{"items":[{"cents":90000}]}`, "payload.items[0].cents,"},
		{`{"items":[1]}`, `{"items":[1,0]}`, "payload.items,"},
		{`{"cents":500}`, `{"cents":500,"fee":100}`, "payload.fee,"},
		{`{"cents":500,"fee":100}`, `{"cents":500}`, "payload.fee,"},
		{`{"cents":0}`, `{"cents":null}`, "payload.cents,"},
		{`{"cents":500}`, `{"cents":500,"to":{"name":"","bank":1}}`, "payload.to,"},
		{`{"cents":500,"old":null}`, `{"note":"","cents":500,"fee":0,"rate":0.0,"gift":false,"tags":[],"to":{"name":""}}`, ""},
	} {
		t.Run(test.after, func(t *testing.T) {
			play(t, func(ctx context.Context, s script) (any, error) {
				payload := test.before
				if s.deployed.Load() {
					payload = test.after
				}
				if _, err := asking[bool](work.Prompt{Payload: json.RawMessage(payload)})(ctx, s); err != nil {
					return nil, err
				}
				return work.OnSignal[string](ctx, s.run, "pay").Await(ctx)
			}, func(s *scenario) {
				check(t, s.answer(s.question().Number, true))
				s.suspends()
				s.deployed.Store(true)
				check(t, work.Signal(t.Context(), s.r, "job", "pay", "paid"))
				if test.differs != "" {
					time.Sleep(time.Minute)
					failure := s.record().Runs.LastFailure
					if failure == nil || failure.Code != work.FailureStepChanged || !strings.Contains(failure.Message, "another "+test.differs) {
						t.Errorf("the last failure is %+v", failure)
					}
					s.deployed.Store(false)
				}
				s.completes("paid")
			})
		})
	}
}

func TestQuestionWith_AsksAgainWithTheSchemaOfTheNewType(t *testing.T) {
	prompt := work.Prompt{Title: "Refund?", Payload: 500, Validate: true}
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		if s.deployed.Load() {
			return asking[int](prompt)(ctx, s)
		}
		return asking[bool](prompt)(ctx, s)
	}, func(s *scenario) {
		number := s.question().Number
		s.deployed.Store(true)
		check(t, s.answer(number, true))
		again := s.question()
		if again.Title != "Refund?" || string(again.Payload) != "500" || string(again.Schema) != `{"type":"integer"}` {
			t.Errorf("the question is %+v", again)
		}
		if err := s.answer(again.Number, true); !errors.Is(err, registry.ErrPayloadRejected) {
			t.Errorf("an answer of the old type: %v", err)
		}
		check(t, s.answer(again.Number, 300))
		s.completes("300")
	})
}

func TestAnswer_IsRejectedOnceTheJobHasGivenTheQuestionUp(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		review, cancel := work.WithTimeout(ctx, s.run, "patience", time.Minute)
		defer cancel()
		_, err := work.QuestionWith[bool](review, s.run, "approve", time.Hour, work.Prompt{}).Await(review)
		if !errors.Is(err, context.DeadlineExceeded) {
			return nil, err
		}
		return work.OnSignal[string](ctx, s.run, "next").Await(ctx)
	}, func(s *scenario) {
		number := s.question().Number
		time.Sleep(2 * time.Minute)
		if err := s.answer(number, true); !errors.Is(err, work.ErrQuestionClosed) {
			t.Errorf("the answer got %v", err)
		}
	})
}

// Covers G24.
func TestQuestionWith_ValidatesAlsoAfterAFailure(t *testing.T) {
	prompt := work.Prompt{Schema: registry.JSON(`{"type":"integer","maximum":100}`), Validate: true}
	play(t, asking[int](prompt), func(s *scenario) {
		number := s.question().Number
		if err := s.answer(number, 101); !errors.Is(err, registry.ErrPayloadRejected) || !strings.Contains(err.Error(), "approve") {
			t.Errorf("an answer over the maximum: %v", err)
		}
		s.fails(work.FailureNoAnswer, "")
		check(t, s.resume(registry.Continuation{}))
		if err := s.answer(s.question().Number, 101); !errors.Is(err, registry.ErrPayloadRejected) {
			t.Errorf("after a continue: %v", err)
		}
		check(t, s.answer(number, 100))
		s.completes("100")
	})
}

func TestQuestionWith_AnInvalidPromptFailsTheJob(t *testing.T) {
	for message, prompt := range map[string]work.Prompt{
		"its title has 1025 bytes": {Title: strings.Repeat("t", 1025)},
		"not valid UTF-8":          {Title: "\xff"},
		"pass a link":              {Payload: strings.Repeat("p", 256<<10)},
		"cannot encode payload":    {Payload: func() {}},
		"not a JSON object":        {Schema: registry.JSON(`true`)},
		"is not JSON":              {Schema: registry.JSON(`{`)},
		"cannot be validated":      {Schema: registry.JSON(`{"type":"bool"}`), Validate: true},
	} {
		play(t, asking[bool](prompt), func(s *scenario) { s.fails(work.FailureInvalidStep, message) })
	}
}

type tree struct {
	Children []tree `json:"children,omitempty"`
}

type verdict struct {
	tree
	Approved bool            `json:"approved"`
	Cents    uint            `json:"cents,omitempty"`
	Note     *string         `json:"note"`
	ID       int64           `json:"id,string"`
	Address  netip.Addr      `json:"address"`
	At       time.Time       `json:"at"`
	Raw      json.RawMessage `json:"raw"`
	Bytes    []byte
	Counts   map[int]float64
	Tree     *tree
	Secret   string `json:"-"`
}

func TestQuestionWith_ADerivedSchemaAcceptsWhatTheTypeEncodes(t *testing.T) {
	full := verdict{
		tree: tree{[]tree{{}}}, Cents: 1, Note: new("n"), ID: 7, Address: netip.IPv6Loopback(), Raw: json.RawMessage(`[1]`),
		Bytes: []byte{1}, Counts: map[int]float64{1: 0.5}, Tree: &tree{[]tree{{}}},
	}
	for _, answer := range []verdict{{}, full} {
		play(t, asking[verdict](work.Prompt{Validate: true}), func(s *scenario) {
			number := s.question().Number
			if err := s.answer(number, map[string]bool{"aproved": true}); !errors.Is(err, registry.ErrPayloadRejected) {
				t.Errorf("a misspelled field: %v", err)
			}
			check(t, s.answer(number, answer))
			_, err := s.await()
			check(t, err)
		})
	}
}

type permission uint8

func (p permission) MarshalText() ([]byte, error) { return []byte{byte(p)}, nil }

func (p *permission) UnmarshalText(text []byte) error {
	*p = permission(text[0])
	return nil
}

func TestQuestionWith_AValidatedAnswerDecodes(t *testing.T) {
	type grant struct {
		Permissions []permission
		Range       [2]int8
	}
	play(t, asking[grant](work.Prompt{Validate: true}), func(s *scenario) {
		number := s.question().Number
		for _, numbers := range []string{`[1]`, `[1,2,3]`, `[1,128]`} {
			if err := s.answer(number, json.RawMessage(`{"Permissions":[],"Range":`+numbers+`}`)); !errors.Is(err, registry.ErrPayloadRejected) {
				t.Errorf("%s: %v", numbers, err)
			}
		}
		check(t, s.answer(number, json.RawMessage(`{"Permissions":["r"],"Range":[1.0,1e2]}`)))
		s.completes("map[Permissions:[r] Range:[1 100]]")
	})
}

type ownRefund refund

func (r *ownRefund) UnmarshalJSON(text []byte) error { return json.Unmarshal(text, (*refund)(r)) }

func TestQuestionWith_WarnsOfAnOmissionInATypeThatDecodesItself(t *testing.T) {
	playStrict(t, asking[ownRefund](work.Prompt{}), func(s *scenario) {
		check(t, s.answer(s.question().Number, struct{}{}))
		s.completes("map[cents:0]")
		s.warns("answer.cents")
	})
}

type refund struct {
	Cents int `json:"cents"`
}

type approval struct {
	refund
	Approved bool
	Parts    []*refund `json:"parts,omitempty"`
	Quoted   int       `json:"quoted,string"`
	Note     string    `json:"note,omitempty"`
}

func askingWithoutPrompt[T any](ctx context.Context, s script) (any, error) {
	return work.Question[T](ctx, s.run, "approve", time.Hour, func(context.Context, uint64) error { return nil }).Await(ctx)
}

func TestQuestion_AsksAgainAfterAnOmission(t *testing.T) {
	test := func(s *scenario) {
		for _, answer := range []string{
			`null`,
			`{"aproved":true,"cents":5,"quoted":"1"}`,
			`{"approved":null,"cents":5,"quoted":"1"}`,
			`{"approved":true,"quoted":"1"}`,
			`{"approved":true,"cents":5,"quoted":null}`,
			`{"approved":true,"cents":5,"quoted":"1","parts":[{}]}`,
			`{"approved":false,"cents":0,"quoted":"1","parts":[null],"note":null}`,
		} {
			check(t, s.answer(s.question().Number, json.RawMessage(answer)))
		}
		s.completes("map[Approved:false cents:0 parts:[<nil>] quoted:1]")
	}
	play(t, asking[approval](work.Prompt{}), test)
	playBoth(t, askingWithoutPrompt[approval], test)
}

func TestQuestion_NullIsNotFalse(t *testing.T) {
	playBoth(t, askingWithoutPrompt[bool], func(s *scenario) {
		check(t, s.answer(s.question().Number, nil))
		check(t, s.answer(s.question().Number, true))
		s.completes("true")
	})
	playBoth(t, askingWithoutPrompt[struct{}], func(s *scenario) {
		check(t, s.answer(s.question().Number, nil))
		s.completes("map[]")
	})
}

func TestQuestion_ReplaysItsSkippedAndIncompleteAnswers(t *testing.T) {
	send := func(context.Context, uint64) error { return nil }
	play(t, func(ctx context.Context, s script) (any, error) {
		amount, err := work.Question[refund](ctx, s.run, "amount", time.Hour, send).Await(ctx)
		if err != nil {
			return nil, err
		}
		approved, err := work.Question[bool](ctx, s.run, "approve", time.Hour, send).Await(ctx)
		return []any{amount.Cents, approved}, err
	}, func(s *scenario) {
		for _, answer := range []any{struct{}{}, refund{5}, "yes", true} {
			check(t, s.answer(s.question().Number, answer))
		}
		s.completes("[5 true]")
	})
}

func TestQuestionWith_ItsOwnSchemaSaysWhatIsOptional(t *testing.T) {
	play(t, asking[approval](work.Prompt{Schema: registry.JSON(`{"type":"object","required":["cents"]}`)}), func(s *scenario) {
		check(t, s.answer(s.question().Number, struct{}{}))
		check(t, s.answer(s.question().Number, refund{5}))
		s.completes("map[Approved:false cents:5 quoted:0]")
	})
}

func TestQuestion_DuplicateJSONNames(t *testing.T) {
	type manager struct{ Approved bool }
	type auditor struct{ Approved bool }
	type ambiguous struct {
		manager
		auditor
	}
	playBoth(t, asking[ambiguous](work.Prompt{}), func(s *scenario) {
		s.fails(work.FailureInvalidStep, `have the JSON name "Approved"`)
	})
	play(t, askingWithoutPrompt[ambiguous], func(s *scenario) {
		s.fails(work.FailureInvalidStep, `have the JSON name "Approved"`)
	})

	type resolved struct {
		ambiguous
		Approved string
		Tagged   int `json:"Cents"`
		Cents    bool
	}
	play(t, asking[resolved](work.Prompt{Validate: true}), func(s *scenario) {
		question := s.question()
		const want = `{"properties":{"Approved":{"type":"string"},"Cents":{"type":"integer"}},"required":["Approved","Cents"],"type":"object"}`
		var schema any
		check(t, json.Unmarshal(question.Schema, &schema))
		if sorted, _ := json.Marshal(schema); string(sorted) != want {
			t.Errorf("the schema is %s", question.Schema)
		}
		check(t, s.answer(question.Number, resolved{Approved: "yes", Tagged: 5}))
		s.completes("map[Approved:yes Cents:5]")
	})
}

func TestQuestionWith_ValidationNeedsARegistryWithQuestions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &scenario{T: t, r: struct{ work.Registry }{memory.New()}}
		w := work.NewWorker(s.r, work.WithLogger(slog.New(slog.DiscardHandler)))
		s.setup(asking[bool](work.Prompt{Validate: true}))(w)
		submit(t, s.r, "job", nil, work.Attempts(1))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		check(t, w.Run(ctx))
		job, err := work.Status(t.Context(), s.r, "job")
		check(t, err)
		if job.Code != work.FailureUnsupported {
			t.Errorf("the job is %v with the code %q", job.State, job.Code)
		}
	})
}

func TestQuestionWith_InvalidApprovers(t *testing.T) {
	for advice, approvers := range map[string][]string{
		"it has 0 approvers":   {},
		"it has 33 approvers":  make([]string, 33),
		`"alice" is not`:       {"alice"},
		`"session/ann" is not`: {"session/ann"},
		"a cluster with TLS":   {"token/finance"},
	} {
		play(t, asking[bool](work.Prompt{Approvers: approvers}), func(s *scenario) { s.fails(work.FailureInvalidStep, advice) })
	}
}

func TestQuestion_ThatLostASelectIsOpenUntilItsDeadline(t *testing.T) {
	handler := func(ctx context.Context, s script) (any, error) {
		question := work.QuestionWith[bool](ctx, s.run, "approve", time.Hour, work.Prompt{})
		if _, err := work.Select(ctx, question, work.Timer(ctx, s.run, "reminder", time.Minute)); err != nil {
			return nil, err
		}
		if _, err := work.Timer(ctx, s.run, "busy", 2*time.Hour).Await(ctx); err != nil {
			return nil, err
		}
		return question.Await(ctx)
	}
	play(t, handler, func(s *scenario) {
		time.Sleep(30 * time.Minute)
		check(t, s.answer(s.question().Number, true))
		s.completes("true")
	})
	play(t, handler, func(s *scenario) {
		number := s.question().Number
		time.Sleep(90 * time.Minute)
		if open := s.questions(); len(open) > 0 {
			t.Errorf("the open questions are %+v", open)
		}
		if err := s.answer(number, true); !errors.Is(err, work.ErrQuestionClosed) {
			t.Errorf("a late answer got %v", err)
		}
		s.fails(work.FailureNoAnswer, "")
	})
}
