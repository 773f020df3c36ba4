package cli

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// acquire asks for the permit of a step that estimates some tokens.
func (d *desk) acquire(lease registry.ProcessLease, path string, run, tokens uint64, keys ...string) registry.PermitStatus {
	d.t.Helper()
	request := registry.PermitRequest{Path: path, Run: run, LimitKeys: keys, Estimate: []registry.Amount{{Unit: "tokens", Value: tokens}}}
	statuses, err := d.AcquirePermits(d.t.Context(), lease.ProcessID, *lease.Fence(), []registry.PermitRequest{request})
	if err != nil {
		d.t.Fatal(err)
	}
	return statuses[0]
}

// settle records the entry of a step.
func (d *desk) settle(lease registry.ProcessLease, entry *journal.Entry) {
	d.t.Helper()
	request, err := entry.Request()
	if err == nil {
		_, err = d.AppendEvent(d.t.Context(), lease.ProcessID, request, lease.Fence())
	}
	if err != nil {
		d.t.Fatal(err)
	}
}

func resultUsing(path journal.Path, run, tokens uint64) *journal.Entry {
	return &journal.Entry{Kind: journal.KindResult, Path: path, Value: registry.JSON("1"), Settlement: journal.Settlement{Run: run, Usage: journal.Units{"tokens": tokens}}}
}

func TestJobBudget(t *testing.T) {
	d := newDesk(t)
	d.must("job", "submit", "agent", "--id", "root", "--budget", "tokens=100, microdollars=7", "--wait-for-budget")
	root := d.claim("root", "w")
	_, err := work.Submit(t.Context(), d, "agent", nil, work.ID("child"), work.CausedBy("root"), func(r *registry.ProcessRegistration) { r.Parent = &registry.ParentLink{Name: "part"} })
	if err != nil {
		t.Fatal(err)
	}
	child := d.claim("child", "w")
	d.acquire(root, "plan", 1, 10)
	d.settle(root, resultUsing("plan", 1, 30))
	d.acquire(child, "draft", 1, 40)
	d.shows(t, "job get child", `budget microdollars 0 of 7, tokens 30 of 100 \(and 40 reserved\); shared with root; waits when exhausted`)
	d.settle(child, journal.Release("draft", child.FencingToken, journal.Settlement{Run: 1, Usage: journal.Units{"tokens": 45}}))
	d.settle(child, &journal.Entry{Kind: journal.KindRetry, Path: "draft", N: 1, Error: &journal.Error{Message: "429"}})
	d.acquire(child, "draft", 2, 40)
	for _, step := range [][2]string{
		{"job get root", `usage tokens=30 tree usage tokens=75 budget .* exhausted, and steps are waiting to raise it holdfast job budget --add UNIT=N root`},
		{"job get child", `waiting for the budget of root .* usage tokens=45 budget`},
		{"job history root", `result plan 1; usage tokens=30`},
		{"job history child", `released draft usage tokens=45`},
		{"job tree root", `TREE USAGE DETAIL root root agent \w+ tokens=75 .* part child agent \w+ tokens=45 waits for the budget of root `},
		{"job tree root --output json", `"usage":\{"own":\{"tokens":30\},"tree":\{"tokens":75\}\}`},
		{"job budget child", `root tokens 100 75 0 25 wait \(steps are waiting now\)`},
		{"job budget child --add words=1", `words`},
		{"job budget child --add tokens=10 --add microdollars=1", `root microdollars 8 0 0 8 wait .*root tokens 110 75 0 35 wait`},
		{"job budget child --add tokens=10 --output json", `^\{"id":"child","budgets":\[\{"process_id":"root","total":\{"microdollars":8,"tokens":120\}`},
	} {
		d.shows(t, step[0], step[1])
	}
	if !d.acquire(child, "draft", 2, 40).Granted {
		t.Error("the step still waits after the budget was raised")
	}

	for _, lease := range []registry.ProcessLease{child, root} {
		failure := registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassExecution, Code: registry.FailureBudgetExhausted}
		if _, err := d.CompleteProcess(t.Context(), lease.ProcessID, failure, lease.Fence()); err != nil {
			t.Fatal(err)
		}
	}
	d.shows(t, "job budget root --add tokens=1", `to resume the failed job holdfast job continue root$`)
	d.shows(t, "job budget child --add tokens=1", `to resume the failed job holdfast job continue root$`)
	copied := decode[registry.ProcessRecord](t, d.must("job", "retry", "root", "--again", "--output", "json")).ID
	d.shows(t, "job get "+copied, `budget microdollars 0 of 7, tokens 0 of 100; waits`)
	d.shows(t, "job budget "+copied, copied+` tokens 100 0 0 100 wait$`)
	d.shows(t, "job retry child --again", `the budget of root does not limit it`)
}

func TestJobRetry_OnceSteps(t *testing.T) {
	failure := registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassExecution, Code: "down"}
	success := registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}
	for name, c := range map[string]struct {
		once   bool
		output registry.ProcessAwaitOutput
	}{
		"failed": {true, failure}, "completed": {true, success},
		"failed_without": {false, failure}, "completed_without": {false, success},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDesk(t)
			d.must("job", "submit", "a", "--id", "j")
			lease := d.claim("j", "w")
			if _, err := d.AcquirePermits(t.Context(), "j", *lease.Fence(), []registry.PermitRequest{{Path: "wire", Run: 1, LimitKeys: []string{"bank"}, Once: c.once}}); err != nil {
				t.Fatal(err)
			}
			entry := resultUsing("wire", 1, 1)
			entry.Once = c.once
			d.settle(lease, entry)
			if _, err := d.CompleteProcess(t.Context(), "j", c.output, lease.Fence()); err != nil {
				t.Fatal(err)
			}
			got := d.run("job", "retry", "j")
			if got.code == cmdline.ExitOK {
				t.Errorf("%+v", got)
			}
			if again := d.run("job", "retry", "j", "--again"); (again.code != cmdline.ExitOK) != c.once || strings.Contains(again.stderr, "--include-once") != c.once {
				t.Errorf("with --again: %+v", again)
			}
			d.shows(t, "job retry j --again --include-once", `caused by j`)
		})
	}
}

func TestLimitList_IdleKeyInherits(t *testing.T) {
	d := newDesk(t)
	d.must("limit", "set", "team/", "--each", "--concurrency", "3", "--unit-rate", "tokens=10/1h")
	d.must("job", "submit", "agent", "--id", "j")
	lease := d.claim("j", "w")
	d.acquire(lease, "a", 1, 4, "team/a")
	entry := resultUsing("a", 1, 4)
	entry.Pause = &journal.KeyPause{Key: "team/a", Ms: 30_000}
	d.settle(lease, entry)
	d.shows(t, "limit list", `team/a 0 3 .* tokens 4 of 10/1h paused until`)
}

func TestBudgetFlags(t *testing.T) {
	d := newDesk(t)
	for _, step := range [][2]string{
		{"job submit a --id plain", `plain`},
		{"job budget plain", `^the job has no budget$`},
		{"job budget plain --output json", `^\{"id":"plain","budgets":\[\]\}$`},
		{"job budget plain --add tokens=none", `cannot be removed`},
		{"job submit a --budget 5", `--budget.* such as tokens=2000000`},
		{"job submit a --budget=", `--budget.* is empty`},
		{"job submit a --budget dollars=0.5", `whole number.* microdollars`},
		{"job submit a --budget tokens=-1", `whole number`},
		{"job submit a --budget tokens=9007199254740992", `whole number from 0 to 9007199254740991`},
		{"job submit a --budget $=1", `the unit "\$": use`},
		{"job submit a --budget tokens=1 --budget tokens=2", `tokens is given twice`},
		{"job submit a --budget a=1,b=1,c=1,d=1,e=1,f=1,g=1,h=1,i=1", `budget.* 8`},
		{"job submit a --wait-for-budget", `has none`},
		{"schedule set s --kind a --cron @daily --budget tokens=5 --wait-for-budget", `budget tokens=5; waits when exhausted next`},
		{"schedule set s --missed 1", `budget tokens=5; waits when exhausted next`},
		{"schedule set s --budget calls=2", `budget calls=2, tokens=5; waits when exhausted next`},
		{"schedule set s --budget tokens=none --wait-for-budget=false", `budget calls=2 next`},
		{"schedule run s", `budget calls=2`},
		{"schedule set s --wait-for-budget", `budget calls=2; waits`},
		{"schedule set s --budget none", `input \S+ next`},
		{"schedule set s --wait-for-budget", `has none`},
	} {
		d.shows(t, step[0], step[1])
	}

	lines := `{"id":"default"}` + "\n" + `{"id":"own","budget":{"words":2,"calls":1},"wait_for_budget":true}` + "\n" + `{"id":"free","budget":{}}`
	if got := d.runWith(lines, "job", "submit", "a", "--jobs", "-", "--budget", "tokens=5"); got.code != cmdline.ExitOK {
		t.Fatalf("%+v", got)
	}
	d.shows(t, "job budget default", `EXHAUSTED default tokens 5 0 0 5 fail$`)
	d.shows(t, "job budget own", `EXHAUSTED own calls 1 0 0 1 wait own words 2 0 0 2 wait$`)
	d.shows(t, "job budget free", `no budget`)
	for _, budget := range []string{`5`, `[]`, `{"tokens":"5"}`, `{"tokens":1.5}`, `{"tokens":-1}`, `{"a b":1}`} {
		got := d.runWith(`{"budget":`+budget+`}`, "job", "submit", "a", "--jobs", "-")
		if got.code != cmdline.ExitUsage || !strings.Contains(got.stderr, "stdin:1: budget") {
			t.Errorf("the budget %s: %+v", budget, got)
		}
	}
}

func TestLimitCommands_Steps(t *testing.T) {
	d := newDesk(t)
	d.must("job", "submit", "agent", "--id", "j")
	lease := d.claim("j", "w")
	d.must("limit", "set", "api", "--unit-rate", "tokens=100/min", "--pausable-by", "agent,chat/*")
	d.acquire(lease, "a", 1, 60, "api")
	d.acquire(lease, "b", 2, 60, "api")
	d.shows(t, "limit list", `STEPS WAITING UNIT RATES NOTE api 1 .* 1 1 tokens 60 of 100/1m set by .*; pausable by agent, chat/\*$`)
	d.shows(t, "job get j", `waiting for limit api`)
	pause := journal.Settlement{Run: 1, Pause: &journal.KeyPause{Key: "api", Ms: 30_000}}
	d.settle(lease, &journal.Entry{Kind: journal.KindRetry, Path: "a", N: 1, Error: &journal.Error{Message: "429 \x1b[31m"}, Settlement: pause})
	for _, step := range [][2]string{
		{"limit list", `paused until 1970-01-01 00:17:10.000 UTC: step "a" of job .j. failed: 429 \[31m$`},
		{"limit resume api", `^KEY .* set by `},
		{"limit set api --concurrency 3", `tokens 60 of 100/1m .* pausable by agent`},
		{"limit set api --unit-rate calls=5/s", ` calls 0 of 5/1s, tokens 60 of 100/1m `},
		{"limit set api --unit-rate calls=none --pausable-by none", `\d tokens 60 of 100/1m set by [^;]*$`},
		{"limit set api --unit-rate none --unit-rate words=1/h", `\d words 0 of 1/1h set by`},
		{"limit set api --unit-rate none", `\d - set by`},
		{"limit set team/ --each --unit-rate tokens=7/s", `- - tokens 7/1s set by`},
		// The key follows its prefix until it gets a unit rate of its own.
		{"limit set team/a --concurrency 1", `team/a 0 1 `},
		{"limit set team/ --each --unit-rate tokens=8/s", `tokens 8/1s`},
		{"limit set team/a --unit-rate calls=1/s", `calls 0 of 1/1s, tokens 0 of 8/1s`},
		{"limit set api --unit-rate 100/1m", `--unit-rate.* tokens=90000/1m`},
		{"limit set api --unit-rate tokens=0/1m", `--unit-rate.* positive amount`},
		{"limit set api --pausable-by none,agent", `either kinds`},
		{"limit set api --pausable-by=", `either kinds`},
	} {
		d.shows(t, step[0], step[1])
	}
}

// sharedClient lets several commands use one client. The desk counts how often they close it.
type sharedClient struct {
	remote.Server
	desk *desk
}

func (c sharedClient) Close() error { return c.desk.Close() }

// newNodeDesk returns a desk whose commands reach a real node.
func newNodeDesk(t *testing.T) *desk {
	nodes := nodetest.Start(t, 1, nil)
	c, err := client.Dial(nodes.Addrs())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	d := newDesk(t)
	d.server = sharedClient{c, d}
	return d
}

func TestScheduleSet_RemovesBudget(t *testing.T) {
	t.Parallel()
	d := newNodeDesk(t)
	d.shows(t, "schedule set s --kind a --cron @daily --budget tokens=5", `budget tokens=5 next`)
	d.shows(t, "schedule set s --budget none", `input \S+ next`)
	id := decode[registry.ProcessRecord](t, d.must("schedule", "run", "s", "--output", "json")).ID
	d.shows(t, "job budget "+id, `^the job has no budget$`)
}
