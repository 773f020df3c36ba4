//go:build unix && slow

package e2e_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

// erasedPerson is the person of the guide's examples.
const (
	erasedPerson = "p-4711"
	erasedLabel  = "person=" + erasedPerson
)

// statePlaces are the places in the replicated state where storePersonalData puts a marker.
var statePlaces = strings.Fields(`
	input result kind label_key label_value limit_key unique_key serial_key debounce_key merged_input unit worker
	step_name step_title step_arguments step_result step_error sql_result progress stream_name stream_text log_line
	signal_name signal question_name question_title question_payload answer
	child_name child_input detached_input error_code error_message copied_input handler_result
	earlier_input next_input continue_reason cancel_reason abandon_reason bulk_reason schedule_input
	event_type event_payload replay_key external_ref external_metadata grant_session grant_label`)

func jsonMarker(place string) string { return strconv.Quote(marker(place)) }

func largeMarker(place string) string {
	return marker(place) + strings.Repeat(" ", registry.MaxJSONBytes)
}

// storePersonalData leaves finished, waiting, queued and rejected jobs of the person.
func (s *erasureSite) storePersonalData() {
	c := s.dial()
	defer c.Close()
	stopWorker := runWorker(s.T, c, s.handlePersonalJobs, work.WithWorkerID(marker("worker")))
	defer stopWorker()
	stopRelay := s.startRelay(time.Hour)
	defer stopRelay()

	s.must("limit", "set", marker("limit_key"), "--rate", "100/1s")
	s.must("schedule", "set", erasedPerson, "--cron", "0 0 29 2 *", "--kind", "echo", "--input", jsonMarker("schedule_input"))
	s.completeOrder(c)
	s.failJobs(c)
	s.leaveUnfinishedJobs(c)
	s.submit(c, "echo", largeMarker("large_input"), work.ID("large"))
	awaitJob(s.T, c, "large")
	s.submitRejectedJobs(c)
	s.insertRejectedRows()
}

func (s *erasureSite) submit(c *client.Client, kind, input string, options ...work.Option) {
	s.Helper()
	_, err := work.Submit(s.Context(), c, kind, input, append(options, work.Label("person", erasedPerson))...)
	noError(s.T, err)
}

func (s *erasureSite) handlePersonalJobs(w *work.Worker) {
	work.Handle(w, "echo", echo)
	work.HandleWorkflow(w, "order", s.order)
	work.Handle(w, "failing", func(context.Context, *work.Run, string) (any, error) {
		return nil, work.Fail(marker("error_code"), errors.New(marker("error_message")))
	})
	work.Handle(w, "retrying", func(context.Context, *work.Run, string) (any, error) {
		return nil, errors.New(marker("error_message"))
	})
	work.HandleFailure(w, "report-failure", func(ctx context.Context, run *work.Run, _ work.FailedJob[string]) error {
		_, err := work.Do(ctx, run, "report", func(context.Context) (string, error) { return marker("handler_result"), nil })
		return err
	}, work.HandlerVersion(1))
	work.HandleWith(w, "conversation", func(ctx context.Context, run *work.Run, input string) (string, error) {
		if input == marker("earlier_input") {
			return "", work.ContinueAsNew(ctx, run, marker("next_input"))
		}
		return work.OnSignal[string](ctx, run, "message").Await(ctx)
	}, work.HandlerVersion(1))
}

// order is a workflow with every kind of journal entry that has text.
func (s *erasureSite) order(ctx context.Context, run *work.Run, _ string) (string, error) {
	if err := s.orderSteps(ctx, run); err != nil {
		return "", err
	}
	prompt := work.Prompt{Title: marker("question_title"), Payload: marker("question_payload")}
	_, err := work.All(ctx,
		work.Spawn[string](ctx, run, marker("child_name"), "echo", marker("child_input")),
		work.Spawn[string](ctx, run, "detached", "echo", marker("detached_input"), work.Detached()),
		work.OnSignal[string](ctx, run, marker("signal_name")),
		work.QuestionWith[string](ctx, run, marker("question_name"), time.Hour, prompt),
	)
	return marker("result"), err
}

func (s *erasureSite) orderSteps(ctx context.Context, run *work.Run) error {
	_, err := work.Do(ctx, run, marker("step_name"), func(ctx context.Context) (string, error) {
		work.Logger(ctx, run).Info(marker("log_line"))
		_, err := io.WriteString(work.Stream(ctx, run, marker("stream_name")), marker("stream_text"))
		return marker("step_result"), errors.Join(err, run.Progress(marker("progress")))
	}, work.StepTitle(marker("step_title")), work.StepArguments(marker("step_arguments")), work.StepEstimate(work.Units{marker("unit"): 1}))
	if err != nil {
		return err
	}
	_, err = work.Do(ctx, run, "moved", func(context.Context) (string, error) {
		return marker("moved_result") + strings.Repeat(" ", erasureStepThreshold), nil
	})
	if err != nil {
		return err
	}
	_, err = work.Do(ctx, run, "failing", func(context.Context) (any, error) {
		return nil, errors.New(marker("step_error"))
	}, work.StepAttempts(1))
	if _, recorded := errors.AsType[*work.StepError](err); !recorded {
		return err
	}
	_, err = worksql.Do(ctx, run, "sql", s.application.DB, func(context.Context, *sql.Tx) (string, error) {
		return marker("sql_result"), nil
	})
	return err
}

// completeOrder submits and signals the workflow through the outbox, and answers its question.
func (s *erasureSite) completeOrder(c *client.Client) {
	ctx := s.Context()
	s.throughOutbox(func(tx *sql.Tx) error {
		_, err := worksql.Submit(ctx, tx, "order", marker("input"), work.ID("order-17"),
			work.Label("person", erasedPerson), work.Label(marker("label_key"), marker("label_value")),
			work.LimitKeys(marker("limit_key")), work.Unique(marker("unique_key")), work.Serial(marker("serial_key")),
			work.Budget(work.Units{marker("unit"): 100}))
		return errors.Join(err, worksql.Signal(ctx, tx, "order-17", marker("signal_name"), marker("signal")))
	})
	nodetest.Eventually(s.T, "the question is answered", func() error {
		for question, err := range work.Questions(ctx, c, registry.QuestionFilter{}) {
			noError(s.T, err)
			return work.Answer(ctx, c, question.ProcessID, question.Number, marker("answer"))
		}
		return errors.New("no question is open")
	})
	awaitJob(s.T, c, "order-17")
}

func (s *erasureSite) throughOutbox(insert func(*sql.Tx) error) {
	s.Helper()
	tx, err := s.application.Begin()
	noError(s.T, err)
	defer tx.Rollback()
	noError(s.T, insert(tx))
	noError(s.T, tx.Commit())
	awaitEmptyOutbox(s.T, s.application.DB)
}

// failJobs leaves a failure handler's job, an earlier generation and a copy.
func (s *erasureSite) failJobs(c *client.Client) {
	s.submit(c, "failing", "", work.ID("handled"), work.OnFailure("report-failure"))
	s.submit(c, "retrying", "", work.ID("continued"), work.Attempts(1))
	s.submit(c, "failing", marker("copied_input"), work.ID("copied"))
	s.awaitListed(1, "--kind", "report-failure", "--status", "completed")
	s.awaitListed(3, "--status", "failed")
	s.must("job", "continue", "continued", "--reason", marker("continue_reason"))
	s.must("job", "retry", "copied")
	s.awaitListed(4, "--status", "failed")
}

func (s *erasureSite) leaveUnfinishedJobs(c *client.Client) {
	s.submit(c, "conversation", marker("earlier_input"), work.ID("conversation"))
	awaitSuspended(s.T, c, "conversation")

	debounce := work.Debounce(marker("debounce_key"), time.Hour)
	s.submit(c, marker("kind"), "", work.ID("queued"), debounce)
	s.submit(c, marker("kind"), marker("merged_input"), work.ID("merged"), debounce)
	s.must("process", "update", "queued", "--event-type", marker("event_type"))
	s.must("event", "append", "queued", "--type", marker("event_type"), "--payload", jsonMarker("event_payload"), "--replay-key", marker("replay_key"))
	s.must("process", "external-ref", "queued", "--backend", "crm", "--ref", marker("external_ref"), "--metadata", jsonMarker("external_metadata"))
	s.must("grant", "add", "queued", "--session", marker("grant_session"), "--label", marker("grant_label"))

	s.submit(c, "unserved", "", work.ID("canceled"))
	s.must("job", "cancel", "canceled", "--reason", marker("cancel_reason"))
	s.submit(c, "unserved", "", work.ID("abandoned"))
	s.must("process", "abandon-request", "abandoned", "--by", "operator", "--reason", marker("abandon_reason"))
	s.must("job", "release", "--kind", "unserved", "--reason", marker("bulk_reason"))
}

// submitRejectedJobs leaves inputs that were never part of the state.
func (s *erasureSite) submitRejectedJobs(c *client.Client) {
	for _, input := range []string{marker("rejected_input"), largeMarker("rejected_upload")} {
		_, err := work.Submit(s.Context(), c, "echo", input, work.ID("order-17"))
		if !errors.Is(err, registry.ErrAlreadyExists) {
			s.Fatalf("a submit with a used ID returned %v", err)
		}
	}
}

func (s *erasureSite) insertRejectedRows() {
	s.throughOutbox(func(tx *sql.Tx) error {
		_, err := worksql.Submit(s.Context(), tx, "echo", marker("rejected_row"), work.ID("large"), work.Label("person", erasedPerson))
		return errors.Join(err, worksql.Signal(s.Context(), tx, "order-18", "paid", marker("rejected_signal")))
	})
}

// awaitListed waits until the person has count jobs that match the filters.
func (s *erasureSite) awaitListed(count int, filters ...string) {
	s.Helper()
	nodetest.Eventually(s.T, fmt.Sprint(count, " jobs match ", filters), func() error {
		list := s.must(append([]string{"job", "list", "--label", erasedLabel, "--output", "jsonl"}, filters...)...)
		if strings.Count(list, "\n") != count {
			return fmt.Errorf("the list is:\n%s", list)
		}
		return nil
	})
}

func echo(_ context.Context, _ *work.Run, in string) (string, error) { return in, nil }
