//go:build slow

package soak

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/jepsen/variant"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantViolation(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, errViolation) {
		t.Errorf("got %v, want a violation", err)
	}
}

var rowsOfJob = []row{
	{job: "a", rowType: childRow, value: "completed A FIRST SECOND"},
	{job: "a", rowType: stepRow, value: "A FIRST SECOND"},
	{job: "a", rowType: finishRow, value: "completed A FIRST SECOND"},
}

func TestLedger_ExpectsEachRowOnce(t *testing.T) {
	l := newLedger()
	l.expect("a")
	for _, r := range rowsOfJob {
		if l.missing() == nil {
			t.Errorf("the %s is not missed", r.rowType)
		}
		must(t, l.observe(r))
		wantViolation(t, l.observe(r))
	}
	must(t, l.missing())
}

func TestLedger_RejectsOtherRows(t *testing.T) {
	for name, r := range map[string]row{
		"repeated signal": {job: "a", rowType: stepRow, value: "A FIRST FIRST"},
		"failed job":      {job: "a", rowType: finishRow, value: "failed"},
		"rolled back":     {job: "b", rowType: stepRow, value: "B FIRST SECOND"},
		"rejected":        {job: "a", rowType: "rejected outbox row"},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLedger()
			l.expect("a")
			wantViolation(t, l.observe(r))
		})
	}
}

func TestInsist(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &soak{Options: Options{Progress: io.Discard}}
		s.cluster = new(localcluster.Cluster)
		notYet := errors.New("not yet")
		wantViolation(t, s.insist(t.Context(), "finish a stuck job", func(context.Context) error { return notYet }))

		results := []error{notYet, nil}
		must(t, s.insist(t.Context(), "survive a suspension", func(context.Context) error {
			time.Sleep(time.Hour)
			result := results[0]
			results = results[1:]
			return result
		}))
	})
}

// unfenced is a registry that takes any fence for the current one.
type unfenced struct{ registry.Registry }

func (u unfenced) CompleteProcess(ctx context.Context, id string, output registry.ProcessAwaitOutput, _ *registry.Fence) (registry.ProcessRecord, error) {
	current, err := u.GetProcessLease(ctx, id)
	if err != nil {
		return registry.ProcessRecord{}, err
	}
	return u.Registry.CompleteProcess(ctx, id, output, current.Fence())
}

func TestSupersede(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := memory.New()
		afterExpiry := func(cluster registry.Registry, previous *registry.Fence) (*registry.Fence, error) {
			time.Sleep(time.Second)
			return supersede(t.Context(), cluster, previous)
		}
		first, err := afterExpiry(cluster, nil)
		must(t, err)
		second, err := afterExpiry(cluster, first)
		must(t, err)
		_, err = afterExpiry(cluster, &registry.Fence{FencingToken: second.FencingToken + 100})
		wantViolation(t, err)
		_, err = afterExpiry(unfenced{cluster}, second)
		wantViolation(t, err)
	})
}

func TestCompareReplicas(t *testing.T) {
	compare := func(first, second string) error {
		return compareReplicas(registry.StateReport{Members: []registry.MemberState{{Hash: first}, {Hash: second}}})
	}
	must(t, compare("a", "a"))
	wantViolation(t, compare("a", "b"))
	if err := compare("", "a"); err == nil || errors.Is(err, errViolation) {
		t.Errorf("a missing hash gave %v, want an error that is retried", err)
	}
}

func TestCheckAges(t *testing.T) {
	const oldest, youngest = "\nholdfast_log_oldest_file_age_seconds ", "\nholdfast_retention_youngest_deleted_seconds "
	s := &soak{result: new(Result)}
	check := func(metrics string) error { return s.checkAges("n1", []byte(metrics)) }
	for _, metrics := range []string{"", oldest + "60.001"} {
		if err := check(metrics); err == nil || errors.Is(err, errViolation) {
			t.Errorf("%q gave %v, want an error that is retried", metrics, err)
		}
	}
	must(t, check(oldest+"60"))
	if s.result.DeletedEarly {
		t.Error("an absent gauge counts as a deletion")
	}
	must(t, check(oldest+"1"+youngest+"60"))
	if !s.result.DeletedEarly {
		t.Error("the deletion is not recorded")
	}
	wantViolation(t, check(oldest+"1"+youngest+"59.999"))
}

func TestProcess_OnlyItsOwnExitIsAViolation(t *testing.T) {
	ctx, abort := context.WithCancelCause(t.Context())
	s := &soak{Options: Options{Dir: t.TempDir()}, abort: abort}
	defer s.close()
	p := s.newProcess("worker", []string{"sh", "-c", "read line"}, nil)
	must(t, p.start())
	must(t, p.kill())
	must(t, context.Cause(ctx))

	must(t, p.start())
	_, err := io.WriteString(p.stdin, "\n")
	must(t, err)
	<-p.exited
	wantViolation(t, context.Cause(ctx))
}

func TestRotateLogs(t *testing.T) {
	dir := t.TempDir()
	for name, size := range map[string]int{"large.log": maxLogBytes, "small.log": 1, "report.json": maxLogBytes} {
		must(t, os.WriteFile(filepath.Join(dir, name), make([]byte, size), 0o600))
	}
	must(t, rotateLogs(dir))
	for name, want := range map[string]int64{"large.log": 0, "large.log.1": maxLogBytes, "small.log": 1, "report.json": maxLogBytes} {
		info, err := os.Stat(filepath.Join(dir, name))
		must(t, err)
		if info.Size() != want {
			t.Errorf("%s has %d bytes, want %d", name, info.Size(), want)
		}
	}
}

func TestOverlay_MatchesTheSource(t *testing.T) {
	_, err := variant.Overlay(t.TempDir(), slices.Concat(smallLimits, plantedLeak))
	must(t, err)
}

func TestRun_InterruptedLeavesOnlyItsReport(t *testing.T) {
	ctx, interrupt := context.WithCancelCause(t.Context())
	interrupt(errors.New("interrupted"))
	dir := t.TempDir()
	result, err := Run(ctx, Options{Dir: dir, Progress: io.Discard})
	must(t, err)
	if result.Inconclusive != "interrupted" || len(result.Failures) > 0 {
		t.Errorf("inconclusive %q, failures %q", result.Inconclusive, result.Failures)
	}
	files, err := filepath.Glob(filepath.Join(dir, "*"))
	must(t, err)
	if want := []string{filepath.Join(dir, ReportFile), filepath.Join(dir, "report.json")}; !slices.Equal(files, want) {
		t.Errorf("files %q, want %q", files, want)
	}
}
