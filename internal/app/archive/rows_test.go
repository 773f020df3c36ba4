package archive

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

// runOrder runs the job order-17, which fails once, has a step that fails once, and spawns a child. The
// job order-18 fails for good.
func (s *site) runOrder() {
	s.cluster = memory.New()
	w := work.NewWorker(s.cluster, work.WithWorkerID("w1"), work.WithLogger(nodetest.Logger(s.T)))
	work.Handle(w, "mail", func(context.Context, *work.Run, any) (string, error) { return "sent", nil })
	failed, declined := false, false
	work.Handle(w, "order", func(ctx context.Context, run *work.Run, in map[string]int) (string, error) {
		if in["amount"] == 0 {
			return "", work.Fail("empty", errors.New("nothing to charge"))
		}
		if !failed {
			failed = true
			return "", work.Retry(0, work.Code("flaky", errors.New(strings.Repeat("x", 300))))
		}
		if _, err := work.Do(ctx, run, "charge", func(context.Context) (int, error) {
			if !declined {
				declined = true
				return 0, work.Code("declined", errors.New("try again"))
			}
			return in["amount"], nil
		}, work.StepBackoff(time.Millisecond, time.Millisecond)); err != nil {
			return "", err
		}
		return work.Spawn[string](ctx, run, "receipt", "mail", nil).Await(ctx)
	})
	ctx, cancel := context.WithCancel(s.Context())
	done := make(chan error)
	go func() { done <- w.Run(ctx) }()
	defer func() { cancel(); <-done }()
	for id, amount := range map[string]int{"order-17": 5, "order-18": 0} {
		_, err := work.Submit(ctx, s.cluster, "order", map[string]int{"amount": amount}, work.ID(id), work.Label("tenant", "acme"))
		s.must(err)
		_, err = work.AwaitTree(ctx, s.cluster, id)
		s.must(err)
	}
}

func TestAJobIsStoredWithItsParts(t *testing.T) {
	onBoth(t, func(s *site) {
		s.runOrder()
		s.must(s.cluster.SetRetention(s.Context(), registry.RetentionRule{CompletedArchived: true}))
		s.archive()
		s.want(`SELECT kind || ':' || state || ':' || failed_attempts || ':' || (labels->>'tenant') || ':' || (input->>'amount') || ':' || result
			FROM jobs WHERE job_id = 'order-17' AND created_at <= started_at AND started_at <= finished_at`, `order:completed:1:acme:5:"sent"`)
		s.want(`SELECT error_code || ':' || error_message FROM jobs WHERE state = 'failed'`, "empty:nothing to charge")
		s.want(`SELECT type || ':' || name || ':' || coalesce(error_code, CAST(value AS text), kind, '') FROM steps LEFT JOIN (SELECT job_id AS child_id, kind FROM jobs) AS child USING (child_id)
			WHERE name IN ('charge', 'receipt') ORDER BY sequence`, "retry:charge:declined result:charge:5 spawn:receipt:mail joined:receipt:")
		s.want(`SELECT worker || ':' || error_code || ':' || length(error_message) FROM failures WHERE job_id = 'order-17'`, "w1:flaky:300")
		s.want(`SELECT parent_id || ':' || (details->'parent'->>'name') FROM jobs WHERE kind = 'mail'`, "order-17:receipt")

		left, err := s.cluster.ListProcesses(s.Context(), registry.ProcessListFilter{Status: registry.StatusAny}, registry.PageRequest{})
		s.must(err)
		if len(left.Items) != 1 || left.Items[0].ID != "order-18" {
			s.Errorf("%d jobs remain in the cluster, want only the failed one", len(left.Items))
		}
	})
}

func TestAJobIsDeletedWithTheCauseThatRetainedIt(t *testing.T) {
	s := newSite(t, "sqlite:"+t.TempDir()+"/history.db")
	s.must(s.cluster.SetRetention(t.Context(), registry.RetentionRule{CompletedArchived: true, FailedArchived: true}))
	s.register("cause", "null")
	_, err := work.Submit(t.Context(), s.cluster, "test", nil, work.ID("effect"), work.CausedBy("cause"))
	s.must(err, work.Cancel(t.Context(), s.cluster, "effect", ""))
	s.archive()
	_, err = s.cluster.GetProcess(t.Context(), "effect")
	s.must(err)
	s.finish("cause")
	s.archive()
	if _, err := s.cluster.GetProcess(t.Context(), "effect"); !errors.Is(err, registry.ErrNotFound) {
		t.Errorf("reading it afterwards: %v", err)
	}
}

func TestTheQueriesOfTheManualFindRows(t *testing.T) {
	onBoth(t, func(s *site) {
		s.runOrder()
		s.archive()
		s.runAgents()
		s.runRefund()
		s.archive()
		page, err := os.ReadFile("../../../docs/operations/archive.md")
		s.must(err)
		_, onSQLite := s.db.dialect.(sqlite)
		count := 0
		for _, block := range regexp.MustCompile("(?s)```sql\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
			if strings.Contains(block[1], "SQLite") != onSQLite {
				continue
			}
			for query := range strings.SplitSeq(strings.TrimSuffix(block[1], ";\n"), ";\n") {
				s.want("SELECT CASE WHEN EXISTS (\n"+query+"\n) THEN 'rows' ELSE 'none' END", "rows")
				count++
			}
		}
		if want := map[bool]int{true: 2, false: 13}[onSQLite]; count != want {
			s.Errorf("%d queries, want %d", count, want)
		}
	})
}

var oddValues = []string{
	`"nul \u0000 and \\u0000"`, `{"\u0000":1,"\u0000":2}`, `"\ud83d\ude00 \uffff \u202e '); DROP TABLE jobs; -- {a,\"b\"} NULL"`, `1e-999999999999999999999`, `[0e999999,-0.0,1E+308]`,
	`18446744073709551616123`, "0." + strings.Repeat("7", 20_000), strings.Repeat("[", 100) + strings.Repeat("]", 100), `"1e-99999"`, ` null `,
}

func TestOddTextIsStoredAndReadBack(t *testing.T) {
	onBoth(t, func(s *site) {
		const text = "nul \x00 \U0010ffff \\ \" , NULL"
		ctx := s.Context()
		for i, value := range oddValues {
			id := fmt.Sprintf(`'"\%%{}, %s%d`, strings.Repeat("é", 240), i)
			_, err := s.cluster.RegisterProcess(ctx, registry.ProcessRegistration{
				ID: id, Disposition: registry.Rerunnable, Identity: registry.ProcessIdentity{Kind: text, Label: new(text)},
				Input:      registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON(value)},
				EventTypes: []registry.ProcessEventType{{Name: rules.EventStep, PayloadSchema: registry.JSON(`{}`)}},
				Policy:     registry.ProcessPolicy{Labels: []registry.Label{{Key: "k", Value: "\u2028\"\\"}}},
			})
			s.must(err)
			for key, payload := range map[string]string{
				"work.retry:1:a": `{"kind":"retry","value":` + value + `,"took_ms":18446744073709551615,"delay_ms":9223372036854775808,"error":{"message":"\u0000"}}`,
				"work.outcome:b": `[` + value + `]`,
			} {
				_, err = s.cluster.AppendEvent(ctx, id, registry.ProcessEventAppendRequest{EventType: rules.EventStep, Payload: registry.JSON(payload), Replay: &registry.Replay{Key: key}}, nil)
				s.must(err)
			}
			_, err = s.cluster.CompleteProcess(ctx, id, registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassExecution, Code: "c", Message: text}, nil)
			s.must(err)
			s.archive()

			job, err := s.db.Get(ctx, id, 0)
			s.must(err)
			got := fmt.Sprintf("%s|%s|%s|%s|%s|%s", job.Job["kind"], job.Job["error_message"], job.Job["input"], job.Steps[0]["value"], job.Steps[0]["error_message"], job.Events[0]["payload"])
			if want := strings.Join([]string{text, text, value, strings.TrimSpace(value), "\x00", "[" + value + "]"}, "|"); got != want {
				s.Errorf("got  %.300q\nwant %.300q", got, want)
			}
		}
		s.want(`SELECT count(*) FROM jobs WHERE input->>'x' IS NULL AND details->>'label' LIKE 'nul %'`, fmt.Sprint(len(oddValues)))
		if _, ok := s.db.dialect.(*postgres); ok {
			s.want(`SELECT count(input::jsonb) FROM jobs`, fmt.Sprint(len(oddValues)))
		}
	})
}

// withoutIdleTimeout lets a transaction wait for its rows to be encoded. Under the race detector on a
// busy machine, that can take so long that PostgreSQL would take the archiver for paused.
type withoutIdleTimeout struct{ *postgres }

func (p withoutIdleTimeout) begin(ctx context.Context, tx *sql.Tx, purpose purpose) error {
	if err := p.postgres.begin(ctx, tx, purpose); err != nil {
		return err
	}
	_, err := tx.ExecContext(ctx, `SET LOCAL idle_in_transaction_session_timeout = 0`)
	return err
}

func TestAJobLargerThanAPageOrAStatementIsWhole(t *testing.T) {
	onBoth(t, func(s *site) {
		s.archive() // the setup needs the dialect itself
		if p, ok := s.db.dialect.(*postgres); ok {
			s.db.dialect = withoutIdleTimeout{p}
		}
		const count, size = 20, 900_000
		s.finish("before")
		s.register("large", "null")
		for range count {
			s.must(work.Signal(s.Context(), s.cluster, "large", "part", strings.Repeat("x", size)))
		}
		s.finish("large", "after")
		s.archive()
		s.wantJobs("after before large")
		s.want(`SELECT count(*) || ' ' || sum(length(CAST(value AS text))) FROM steps`, fmt.Sprint(count, count*(size+2)))
	})
}

func TestAJobThatCannotBeEncodedIsAnError(t *testing.T) {
	record := &registry.ProcessRecord{Status: registry.ProcessStatus{State: registry.StateFailed, AwaitOutput: &registry.ProcessAwaitOutput{Kind: 99}}}
	record.ID, record.Input.Kind = "newer", registry.InputExternal
	all := make(rows)
	if err := all.addFinish(&registry.Finish{Record: record}); err == nil || !strings.Contains(err.Error(), `"newer"`) || len(all) > 0 {
		t.Errorf("%v, with rows for %d tables", err, len(all))
	}
}

func FuzzAnyEventMakesStorableRows(f *testing.F) {
	for _, value := range oddValues {
		f.Add("work.outcome:work.all 1", `{"kind":"joined","value":`+value+`}`)
	}
	f.Fuzz(func(t *testing.T, key, payload string) {
		if jsontext.Check([]byte(payload), registry.MaxJSONDepth) != nil {
			return // the cluster rejects it
		}
		all := make(rows)
		all.addEvent(&registry.Finish{Record: new(registry.ProcessRecord)}, &registry.ProcessEvent{EventType: rules.EventStep, ReplayKey: key, Payload: registry.JSON(payload)})
		for table, rows := range all {
			for i, value := range rows[0] {
				text, ok := value.(string)
				if ok && table.columns[i].isJSON() {
					decoder := json.NewDecoder(strings.NewReader(text))
					decoder.UseNumber()
					if err := decoder.Decode(&value); err != nil {
						t.Fatalf("%s is %q: %v", table.columns[i].name, text, err)
					}
				}
				if strings.Contains(fmt.Sprint(value), "\x00") {
					t.Fatalf("%s has NUL: %q", table.columns[i].name, text)
				}
			}
		}
	})
}

func TestATraceNoteHasNoRow(t *testing.T) {
	request, err := (&journal.Entry{Kind: journal.KindTrace, Trace: []string{"c charge"}}).Request()
	if err != nil {
		t.Fatal(err)
	}
	all := make(rows)
	finish := &registry.Finish{Record: new(registry.ProcessRecord)}
	all.addEvent(finish, &registry.ProcessEvent{EventType: request.EventType, ReplayKey: request.Replay.Key, Payload: request.Payload})
	if len(all) > 0 {
		t.Errorf("the rows are %v", all)
	}
}

func TestDetails_NameTheLanguageOfAWorkflow(t *testing.T) {
	var record registry.ProcessRecord
	record.Input.Kind = registry.InputExternal
	record.Status.AwaitOutput = &registry.ProcessAwaitOutput{Kind: registry.OutputSuccess}
	record.Runs.Workflow = "python"
	if details, err := detailsOf(&record); string(details) != `{"workflow":"python"}` {
		t.Errorf("the details are %s: %v", details, err)
	}
}
