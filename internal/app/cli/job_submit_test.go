package cli

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"reflect"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/simtime"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func (d *desk) registration(id string) registry.ProcessRegistration {
	d.t.Helper()
	record, err := d.GetProcess(d.t.Context(), id)
	if err != nil {
		d.t.Fatal(err)
	}
	return record.ProcessRegistration
}

func TestJobSubmit_FlagsAndLinesMatchGo(t *testing.T) {
	for _, test := range []struct {
		name, flags, fields string
		options             []work.Option
	}{
		{"defaults", "", `"once":null`, nil},
		{"policy", "--priority 3 --attempts 0 --backoff-first 2s --backoff-longest 1m --attempt-timeout 3s --total-timeout 4s --cleanup-timeout 5s --label b=2 --label a=1",
			`"priority":3,"attempts":0,"backoff":{"first_ms":2000,"longest_ms":60000},"attempt_timeout_ms":3000,"timeout_ms":4000,"cleanup_timeout_ms":5000,"labels":{"b":"2","a":"1"}`,
			[]work.Option{work.Priority(3), work.Attempts(0), work.Backoff(2*time.Second, time.Minute), work.AttemptTimeout(3 * time.Second),
				work.Timeout(4 * time.Second), work.CleanupTimeout(5 * time.Second), work.Label("b", "2"), work.Label("a", "1")}},
		{"a long backoff", "--backoff-first 2h", `"backoff":{"first_ms":7200000,"longest_ms":7200000}`, []work.Option{work.Backoff(2*time.Hour, 2*time.Hour)}},
		{"once", "--once --after 1m --limit-keys x,y,x --caused-by parent --unique u --serial s",
			`"once":true,"not_before":{"after_ms":60000},"limit_keys":["x","y"],"caused_by":"parent","unique":{"key":"u"},"serial":{"key":"s"}`,
			[]work.Option{work.Once(), work.After(time.Minute), work.LimitKeys("x", "y"), work.CausedBy("parent"), work.Unique("u"), work.Serial("s")}},
		{"until started", "--unique-until-started u --not-before 1970-01-01T02:00:00+01:00", `"unique":{"key":"u","until_started":true},"not_before":{"at_ms":3600000}`,
			[]work.Option{work.UniqueUntilStarted("u"), work.NotBefore(time.UnixMilli(3_600_000))}},
		{"debounce", "--debounce d --debounce-period 1s --debounce-max-wait 2s", `"debounce":{"key":"d","period_ms":1000,"max_wait_ms":2000}`,
			[]work.Option{work.Debounce("d", time.Second), work.DebounceMaxWait(2 * time.Second)}},
	} {
		t.Run(test.name, func(t *testing.T) {
			const input = `{"big":18446744073709551617,"one":1.0,"html":"<&>"}`
			inGo, byFlags, byLine := newDesk(t), newDesk(t), newDesk(t)
			if _, err := work.Submit(t.Context(), inGo, "k", registry.JSON(input), append(test.options, work.ID("j"))...); err != nil {
				t.Fatal(err)
			}
			if got := byFlags.must(strings.Fields("job submit k " + input + " --id j " + test.flags)...); got != "j\n" {
				t.Errorf("printed %q", got)
			}
			if got := byLine.runWith(`{"kind":"k","id":"j","input":`+input+`,`+test.fields+`}`, "job", "submit", "--jobs", "-"); got.stdout != "j\n" {
				t.Fatalf("%+v", got)
			}
			for _, d := range []*desk{byFlags, byLine} {
				if got, want := d.registration("j"), inGo.registration("j"); !reflect.DeepEqual(got, want) || string(got.Input.Metadata) != input {
					t.Errorf("got  %+v\nwant %+v", got, want)
				}
			}
		})
	}
}

func TestJobSubmit_ReportsExistingJob(t *testing.T) {
	d := newDesk(t)
	d.must("job", "submit", "k", "1", "--id", "j", "--unique", "u")
	if got := d.run("job", "submit", "k", "2", "--unique", "u"); got.stdout != "j\n" || !strings.Contains(got.stderr, "merged into j") {
		t.Errorf("%+v", got)
	}
	if got := decode[submitted](t, d.must("job", "submit", "k", "--unique", "u", "--output", "json")); got.ID != "j" || !got.Duplicate {
		t.Errorf("%+v", got)
	}
	if got := d.run("job", "submit", "k", "2", "--id", "j"); got.code != cmdline.ExitError || !strings.Contains(got.stderr, "its input is 1, not 2") {
		t.Errorf("%+v", got)
	}
	d.must("job", "cancel", "j")
	if got := d.run("job", "submit", "k", "1", "--id", "j", "--wait"); got.code != cmdline.ExitCancelled || got.stdout != "" || !strings.Contains(got.stderr, "does not run again") {
		t.Errorf("%+v", got)
	}
	simtime.Test(t, func(t *testing.T) {
		if got := newDesk(t).run("job", "submit", "k", "--id", "slow", "--wait", "--timeout", "20ms"); got.code != cmdline.ExitError || !strings.Contains(got.stderr, "`slow` was submitted") {
			t.Errorf("%+v", got)
		}
	})
}

func TestJobSubmit_Signal(t *testing.T) {
	d := newDesk(t)
	for _, id := range []string{"j", "second", "second"} {
		if got := d.must("job", "submit", "k", "--unique", "u", "--signal", "message", "--signal-value", `"hello"`, "--id", id); got != "j\n" {
			t.Errorf("printed %q", got)
		}
	}
	if history := d.must("job", "history", "j"); strings.Count(history, "hello") != 2 {
		t.Errorf("the history is\n%s", history)
	}
	for flags, message := range map[string]string{"--signal message": "give a unique key", "--unique u --signal-value 1": "needs --signal"} {
		if got := d.run(strings.Fields("job submit k " + flags)...); got.code == cmdline.ExitOK || !strings.Contains(got.stderr, message) {
			t.Errorf("%s: %+v", flags, got)
		}
	}
}

func TestJobSubmit_JoinedFilesNameTheMark(t *testing.T) {
	got := newDesk(t).run("job", "submit", "k", "--jobs", writeConfig(t, "\ufeff{}\n\ufeff{}\n"))
	if got.code != cmdline.ExitUsage || !strings.Contains(got.stderr, "line 2 begins with a byte order mark") {
		t.Errorf("%+v", got)
	}
}

func TestJobSubmit_FileEncodings(t *testing.T) {
	const lines = "\ufeff" + `{"id":"a","input":"é","labels":{"team":"own"},"limit_keys":["z"]}` + "\r\n\r\n \t\n" + `{"id":"b","kind":"other","priority":0}` + "\r\n" + `{"id":""}`
	var wide []byte
	for _, unit := range utf16.Encode([]rune(lines)) {
		wide = append(wide, byte(unit), byte(unit>>8))
	}
	for _, content := range []string{lines, string(wide)} {
		d := newDesk(t)
		got := d.run("job", "submit", "k", "--jobs", writeConfig(t, content), "--priority", "4", "--label", "team=flag,env=test", "--limit-keys", "x")
		ids := strings.Fields(got.stdout)
		if got.code != cmdline.ExitOK || len(ids) != 3 || !strings.Contains(got.stderr, "submitted 3 jobs") {
			t.Fatalf("%+v", got)
		}
		for i, want := range []string{`k "é" 4 [{env test} {team own}] [z]`, "other null 0 [{env test} {team flag}] [x]", "k null 4 [{env test} {team flag}] [x]"} {
			r := d.registration(ids[i])
			if got := fmt.Sprintf("%s %s %d %v %v", r.Identity.Kind, cmp.Or(string(r.Input.Metadata), "null"), r.Policy.Priority, r.Policy.Labels, r.LimitKeys); got != want {
				t.Errorf("job %d is %s, want %s", i, got, want)
			}
		}
	}
}

func TestJobSubmit_InvalidLineSubmitsNothing(t *testing.T) {
	slowtest.Mark(t)
	for _, test := range []struct{ line, says string }{
		{`{"kind":"k",}`, "at column 13"},
		{`[{"kind":"k"}]`, "one JSON object"},
		{`null`, "one JSON object"},
		{"{\"kind\":\"\xfc\"}", "UTF-8"},
		{`{"input":1}`, "has no kind"},
		{`{"kind":"k","file":"a.png"}`, `unknown field "file"`},
		{`{"kind":"k","id":17}`, "id: expected a string, not 17"},
		{`{"kind":"k","id":" "}`, "id"},
		{`{"kind":"k","id":"first","input":2}`, "line 1 has a different job"},
		{`{"kind":"k","attempts":-1}`, "attempts: expected a whole number"},
		{`{"kind":"k","priority":10}`, "priority"},
		{`{"kind":"k","backoff":{"frist_ms":1}}`, "frist_ms: unknown field"},
		{`{"kind":"k","unique":"u"}`, "unique: expected an object"},
		{`{"kind":"k","timeout_ms":99999999999999}`, "99999999999999"},
		{`{"kind":"k","input":"` + strings.Repeat("x", registry.MaxValueBytes) + `"}`, "over the limit"},
	} {
		d := newDesk(t)
		got := d.runWith(`{"kind":"k","id":"first"}`+"\n\n"+test.line+"\n", "job", "submit", "--jobs", "-")
		if got.code != cmdline.ExitUsage || d.opened > 0 || !strings.Contains(got.stderr, "stdin:3: ") || !strings.Contains(got.stderr, test.says) {
			t.Errorf("%.50s: want %q, got %+v", test.line, test.says, got)
		}
	}
}

func TestJobSubmit_FailureNamesRemainingLines(t *testing.T) {
	d := newDesk(t)
	d.must("job", "submit", "other", "--id", "j1002")
	var lines strings.Builder
	for i := range submitChunk + 5 {
		fmt.Fprintf(&lines, `{"id":"j%d"}`+"\n", i+1)
	}
	got := d.runWith(lines.String(), "job", "submit", "k", "--jobs", "-", "--serial", "s")
	if got.code != cmdline.ExitError || !strings.HasSuffix(got.stdout, "\nj1000\nj1001\n") || !strings.Contains(got.stderr, "stdin:1002: a different job") ||
		!strings.HasSuffix(got.stderr, "(submitted 1001 of 1005 jobs; lines not submitted: 1002-1005)\n") {
		t.Errorf("exit code %d, stderr %s", got.code, got.stderr)
	}
}

// noSpace is a file on a full disk.
type noSpace struct{}

func (noSpace) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

func TestJobSubmit_OutputErrorSaysWhatWasSubmitted(t *testing.T) {
	for _, test := range []struct {
		flag  string
		lines int
		says  string
	}{
		{"--jobs=-", submitChunk + 2, "lines not submitted: 1001-1002)"},
		{"--jobs=-", 2, "lines not submitted: none)"},
		{"--id=j", 0, "`j` was submitted"},
	} {
		d := newDesk(t)
		d.stdout = noSpace{}
		got := d.runWith(strings.Repeat("{}\n", test.lines), "job", "submit", "k", test.flag)
		if got.code != cmdline.ExitError || !strings.Contains(got.stderr, test.says) {
			t.Errorf("got %+v, want %q", got, test.says)
		}
	}
}

func TestJobSubmit_RejectsSeveralFiles(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, name := range []string{"a.jsonl", "b.jsonl", "script"} {
		if err := os.WriteFile(name, []byte(`{"kind":"k"}`), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for args, code := range map[string]int{
		"--jobs a.jsonl b.jsonl":        cmdline.ExitUsage,
		"--jobs a.jsonl script":         cmdline.ExitUsage,
		"k --jobs a.jsonl b.jsonl":      cmdline.ExitUsage,
		"--jobs a.jsonl --jobs=b.jsonl": cmdline.ExitUsage,
		"--jobs a.jsonl --jobs=a.jsonl": cmdline.ExitOK,
		"--jobs a.jsonl k":              cmdline.ExitOK,
		"script --jobs a.jsonl":         cmdline.ExitOK,
	} {
		got := newDesk(t).run(strings.Fields("job submit " + args)...)
		if got.code != code || code == cmdline.ExitUsage && (got.stdout != "" || !strings.Contains(got.stderr, "--jobs takes one")) {
			t.Errorf("%s: got %+v, want the exit code %d", args, got, code)
		}
	}
}

// cancelOnWrite interrupts a command when it prints.
type cancelOnWrite context.CancelFunc

func (cancel cancelOnWrite) Write(p []byte) (int, error) {
	cancel()
	return len(p), nil
}

func TestJobSubmit_InterruptStopsAfterChunk(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	d := newDesk(t)
	d.ctx, d.stdout = ctx, cancelOnWrite(cancel)
	got := d.runWith(strings.Repeat("{}\n", submitChunk+2), "job", "submit", "k", "--jobs", "-")
	if !strings.HasSuffix(got.stderr, "lines not submitted: 1001-1002)\n") {
		t.Error(got.stderr)
	}
}

func TestJobSignalAndAnswer_ReachHandler(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	s := newSite(t, 1)
	w := work.NewWorker(s.client, work.WithLogger(nodetest.Logger(t)))
	// The questions are sent concurrently, so each has its own channel.
	asked := [3]chan uint64{make(chan uint64, 8), make(chan uint64, 8), make(chan uint64, 8)}
	work.Handle(w, "order", func(ctx context.Context, run *work.Run, _ any) (results []registry.JSON, err error) {
		first, err := work.OnSignal[registry.JSON](ctx, run, "go").Await(ctx)
		if err != nil {
			return nil, err
		}
		var questions []*work.Future[registry.JSON]
		for i, name := range []string{"a", "b", "c"} {
			questions = append(questions, work.Question[registry.JSON](ctx, run, name, time.Hour, func(_ context.Context, n uint64) error { asked[i] <- n; return nil }))
		}
		results = append(results, first)
		for _, question := range questions {
			answer, err := question.Await(ctx)
			if err != nil {
				return nil, err
			}
			results = append(results, answer)
		}
		return results, nil
	})
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	var running sync.WaitGroup
	running.Go(func() { _ = w.Run(ctx) })
	defer running.Wait()
	defer cancel()
	rejected := func(says string, args ...string) {
		t.Helper()
		if got := s.run(append([]string{"job", "answer", "j", "0"}, args...)...); got.code != cmdline.ExitError || !strings.Contains(decode[registry.ErrorJSON](t, got.stderr).Message, says) {
			t.Errorf("%v: want %q, got %+v", args, says, got)
		}
	}

	s.must("job", "submit", "order", "--id", "j")
	rejected("no open question")
	rejected("question is closed", "--question", "a")
	s.must("job", "signal", "j", "go", "18446744073709551617")
	var numbers [3]uint64
	for i := range numbers {
		select {
		case numbers[i] = <-asked[i]:
		case <-ctx.Done():
			t.Fatal("the job has not asked its questions")
		}
	}
	rejected(fmt.Sprintf(`"a" (number %d), "b" (number %d) and "c" (number %d)`, numbers[0], numbers[1], numbers[2]))
	rejected(`no open question named "d"`, "--question", "d")
	s.must("job", "answer", "j", "2", "--question", "b")
	s.must("job", "answer", "j", "3", "--number", ui.Number(numbers[2]))
	rejected("closed", "--number", ui.Number(numbers[2]))
	s.must("job", "answer", "j", "1")
	if got := s.must("job", "submit", "order", "--id", "j", "--wait", "--output", "text", "--timeout", nodetest.Patience.String()); got != "[18446744073709551617,1,2,3]\n" {
		t.Errorf("the result is %s", got)
	}
	rejected("is completed")
}
