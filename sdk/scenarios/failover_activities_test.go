//go:build linux && slow

package scenarios

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	_ "modernc.org/sqlite"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// activity is what one client does across a fault. Each has a process of its own, so that no call helps
// another to notice the fault.
type activity struct {
	client, name string
	// timeout is how long the client would stall if it waited for its call to time out.
	timeout time.Duration
	// ready waits until the client has made a call.
	ready func(context.Context) error
	// atFault and atRecovery, if set, give the client work: after the fault, and once a leader serves.
	atFault, atRecovery func()
	// stall waits until the client has proceeded.
	stall func(context.Context, timeline) (time.Duration, error)
	// verify, if set, checks the outcome.
	verify func()
}

// timeline has the times from which stalls count.
type timeline struct{ writes, others time.Time }

// longPollTimeout is below the timeouts of all long polls and watches, of which Python's are the shortest.
const longPollTimeout = 10 * time.Second

// The locks that the Go caller and "lease hold" hold.
const goLock, commandLock = "go-lock", "command-lock"

func (d *deployment) startActivities() []activity {
	var all []activity
	for _, language := range languageNames() {
		all = append(all, d.writer(language), d.idleWorker(language), d.busyWorker(language), d.waiter(language))
	}
	return append(all,
		d.watcher(),
		d.holder("go", goLock, d.startCaller("go", "lock", goLock)),
		d.holder("lease hold", commandLock, d.startCLI("lease", "hold", commandLock, "--register", "--", "sh", "-c", "echo ok; cat")),
		d.commandWorker(),
		d.relay(),
		d.archiver(),
	)
}

// until turns a wait for an event into the stall of an activity.
func until(await func(context.Context) (time.Time, error)) func(context.Context, timeline) (time.Duration, error) {
	return func(ctx context.Context, from timeline) (time.Duration, error) {
		at, err := await(ctx)
		return max(0, at.Sub(from.others)), err
	}
}

// untilReport is the stall of a client that reports once before the fault, and once after it.
func (p *clientProcess) untilReport() func(context.Context, timeline) (time.Duration, error) {
	return until(func(ctx context.Context) (time.Time, error) { return p.awaitReport(ctx, 2) })
}

func (p *clientProcess) ready(ctx context.Context) error {
	_, err := p.awaitReport(ctx, 1)
	return err
}

// writer submits jobs all the time, and exits if a call fails. Its stall is the longest gap between two.
func (d *deployment) writer(language string) activity {
	p := d.startCaller(language, "submit", "unhandled")
	stall := func(ctx context.Context, from timeline) (longest time.Duration, err error) {
		defer p.kill()
		// The response to the first of these calls may have been sent before the fault.
		if _, err := p.awaitReport(ctx, len(p.reported())+2); err != nil {
			return 0, err
		}
		previous := from.writes
		for _, at := range p.reported() {
			if at.After(previous) {
				longest = max(longest, at.Sub(previous))
				previous = at
			}
		}
		return longest, nil
	}
	return activity{client: language, name: "writes", timeout: client.DefaultAttemptTimeout, ready: p.ready, stall: stall}
}

// idleWorker waits in a long poll, and gets a job after the fault.
func (d *deployment) idleWorker(language string) activity {
	kind := "idle-" + language
	settings := d.clientSettings()
	if !measuring() {
		// An SDK polls for a fifth of the TTL, and the default would soon end the poll anyway.
		settings = append(settings, "SCENARIO_LEASE_MS=600000")
	}
	d.start(d.t, language, kind, settings...)
	first := d.submit(d.t, kind, ops(step("run")), nil)
	var second *job
	return activity{
		client: language, name: "idle worker", timeout: longPollTimeout,
		ready:      func(ctx context.Context) error { return d.awaitCompletion(ctx, first.id) },
		atRecovery: func() { second = d.submit(d.t, kind, ops(step("run")), nil) },
		stall:      until(func(ctx context.Context) (time.Time, error) { return second.awaitRun(ctx) }),
		verify:     func() { second.ranOnce() },
	}
}

// busyWorker is in the middle of a step, which returns right after the fault.
func (d *deployment) busyWorker(language string) activity {
	kind := "busy-" + language
	d.start(d.t, language, kind, d.clientSettings()...)
	g := newGate()
	j := d.submit(d.t, kind, ops(step("run")), scripts{"run": g.then(returns(`"run"`))})
	return activity{
		client: language, name: "busy worker", timeout: client.DefaultAttemptTimeout,
		ready: func(ctx context.Context) error {
			_, err := j.awaitRun(ctx)
			return err
		},
		atFault: func() { close(g.opened) },
		stall: until(func(ctx context.Context) (time.Time, error) {
			err := d.awaitCompletion(ctx, j.id)
			return time.Now(), err
		}),
		verify: j.ranOnce,
	}
}

func (j *job) awaitRun(ctx context.Context) (time.Time, error) {
	return pollUntil(ctx, func() bool { return len(j.made("run")) > 0 })
}

// ranOnce checks that the job has completed under its first lease.
func (j *job) ranOnce() {
	if runs := j.completes(`["run"]`).Runs; runs.Attempts != 1 || runs.Failures != 0 {
		j.t.Errorf("%s did not complete in its first attempt: %s", j.id, j.describe())
	}
	j.had(map[string]int{"run": 1})
}

// waiter waits for the result of a job that completes after the fault.
func (d *deployment) waiter(language string) activity {
	id := d.submitUnhandled("awaited-by-" + language)
	p := d.startCaller(language, "await", id)
	return activity{
		client: language, name: "wait for a result", timeout: longPollTimeout,
		ready: p.ready, atRecovery: func() { d.complete(id) }, stall: p.untilReport(),
	}
}

// watcher watches the change feed for a job that is submitted after the fault.
func (d *deployment) watcher() activity {
	p := d.startCaller("go", "watch", "watched")
	return activity{
		client: "go", name: "watch", timeout: longPollTimeout,
		ready: p.ready, atRecovery: func() { d.submitUnhandled("watched") }, stall: p.untilReport(),
	}
}

// holder holds a lock, and releases it right after the fault.
func (d *deployment) holder(name, lock string, p *clientProcess) activity {
	return activity{
		client: name, name: "release of a lock", timeout: client.DefaultAttemptTimeout,
		ready:   p.ready,
		atFault: func() { check(d.t, p.stdin.Close()) },
		stall: until(func(ctx context.Context) (time.Time, error) {
			exitedAt, err := p.awaitExit(ctx)
			if err != nil {
				return exitedAt, err
			}
			// "lease hold" exits with the command's code, even if the release has failed.
			lease, err := d.client.GetProcessLease(ctx, lock)
			if lease != nil {
				err = errors.New("the lock has not been released")
			}
			return exitedAt, err
		}),
	}
}

// commandWorker is an idle "holdfast worker run".
func (d *deployment) commandWorker() activity {
	p := d.startCLI("worker", "run", "command", "--", "sh", "-c", "echo ok >&2")
	first := d.submit(d.t, "command", ops(), nil)
	var second *job
	return activity{
		client: "worker run", name: "idle worker", timeout: longPollTimeout,
		ready:      func(ctx context.Context) error { return d.awaitCompletion(ctx, first.id) },
		atRecovery: func() { second = d.submit(d.t, "command", ops(), nil) },
		stall:      p.untilReport(),
		verify: func() {
			second.completes("null")
			if runs := len(p.reported()); runs != 2 {
				d.t.Errorf("the command ran %d times for two jobs", runs)
			}
		},
	}
}

// relay delivers a row that is inserted right after the fault.
func (d *deployment) relay() activity {
	db, url := d.newDatabase()
	d.startCLI("outbox", "run", "--from", url)
	insert := func(id string) error {
		_, err := db.Exec("INSERT INTO holdfast_outbox (job_id, kind) VALUES (?, 'unhandled')", id)
		return err
	}
	awaitDelivery := func(ctx context.Context, id string) (time.Time, error) {
		return pollUntil(ctx, func() bool {
			_, err := d.client.GetProcess(ctx, id)
			return err == nil
		})
	}
	return activity{
		client: "outbox run", name: "delivery", timeout: client.DefaultAttemptTimeout,
		ready: func(ctx context.Context) error {
			// The relay creates the table.
			if _, err := pollUntil(ctx, func() bool { return insert("relayed-before") == nil }); err != nil {
				return err
			}
			_, err := awaitDelivery(ctx, "relayed-before")
			return err
		},
		atFault: func() { check(d.t, insert("relayed-after")) },
		stall:   until(func(ctx context.Context) (time.Time, error) { return awaitDelivery(ctx, "relayed-after") }),
	}
}

// archiver stores a job that completes after the fault.
func (d *deployment) archiver() activity {
	db, url := d.newDatabase()
	d.startCLI("archive", "run", "--to", url)
	awaitRow := func(ctx context.Context, id string) (time.Time, error) {
		return pollUntil(ctx, func() bool {
			return db.QueryRow("SELECT job_id FROM jobs WHERE job_id = ?", id).Scan(new(string)) == nil
		})
	}
	return activity{
		client: "archive run", name: "archiving", timeout: client.DefaultAttemptTimeout,
		ready: func(ctx context.Context) error {
			d.complete(d.submitUnhandled("archived-before"))
			_, err := awaitRow(ctx, "archived-before")
			return err
		},
		atRecovery: func() { d.complete(d.submitUnhandled("archived-after")) },
		stall:      until(func(ctx context.Context) (time.Time, error) { return awaitRow(ctx, "archived-after") }),
	}
}

func (d *deployment) newDatabase() (db *sql.DB, url string) {
	path := filepath.Join(d.t.TempDir(), "test.db")
	db, err := sql.Open("sqlite", path+"?_pragma=busy_timeout(10000)&_pragma=journal_mode(wal)")
	check(d.t, err)
	check(d.t, db.Ping())
	d.t.Cleanup(func() { _ = db.Close() })
	return db, "sqlite:" + path
}

// submitUnhandled submits a job that no worker takes, and returns its ID.
func (d *deployment) submitUnhandled(id string) string {
	return d.submitAs(d.t, id, "unhandled", ops(), nil).id
}

// complete does a worker's part for an unhandled job.
func (d *deployment) complete(id string) {
	lease, err := d.client.Claim(d.t.Context(), id, client.LocalOwner("test"), work.DefaultLeaseTTL)
	check(d.t, err)
	defer lease.Close()
	output := registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("null")}
	check(d.t, lease.CompleteAndRelease(d.t.Context(), output))
}

func (d *deployment) awaitCompletion(ctx context.Context, id string) error {
	var state registry.ProcessState
	_, err := pollUntil(ctx, func() bool {
		record, err := d.client.GetProcess(ctx, id)
		state = record.Status.State
		return err == nil && state.Terminal()
	})
	if err == nil && state != registry.StateCompleted {
		return fmt.Errorf("the job is %s", state)
	}
	return err
}
