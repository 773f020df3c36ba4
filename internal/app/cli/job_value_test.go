//go:build linux

package cli

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/s3test"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// largeString returns a JSON string that does not fit inline, and the argument that reads it.
func largeString(t *testing.T, letter string) (value, arg string) {
	value, dir := `"`+strings.Repeat(letter, registry.MaxJSONBytes+1)+`"`, t.TempDir()
	writeFiles(t, dir, map[string]string{"value.json": value})
	return value, "@" + filepath.Join(dir, "value.json")
}

func TestJobValue_LargeValues(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	paralleltest.Await(t)
	s := newSite(t, 1)
	lower, arg := largeString(t, "a")
	upper := strings.ToUpper(lower)
	prints := func(want string, args ...string) {
		t.Helper()
		if got := s.must(args...); !strings.Contains(got, want) {
			t.Errorf("%v: got %.300q, want %.100q", args, got, want)
		}
	}

	w := s.shellWorker(t, "tr a A")
	if job, code := w.result(arg, "--id", "j"); code != cmdline.ExitOK || string(job.Result) != upper {
		t.Fatalf("exit code %d, result %.100s, error %v", code, job.Result, job.Error)
	}
	prints(`"state":"completed"`, "job", "submit", w.kind, arg, "--id", "j")
	prints(lower+"\n", "job", "value", "j", "input")
	prints(upper+"\n", "job", "value", "j", "result")
	prints(upper, "job", "await", "j")
	prints(upper, "job", "await", "j", "--output", "text")
	prints(`"large_result":{"size":1048579,`, "process", "get", "j")
	prints("job value j input", "job", "get", "j", "--output", "text")
	prints("job value j result", "job", "get", "j", "--output", "text")
	prints(`"large":{"size":1048579,`, "event", "watch", "j", "--until-terminal")
	prints("[large value of 1048579 bytes", "event", "list", "j", "--output", "text")

	copied := decode[registry.ProcessRecord](t, s.must("job", "retry", "j", "--again"))
	prints(upper, "job", "await", copied.ID)

	runHandler(s, "steps", func(ctx context.Context, run *work.Run, _ any) (int, error) {
		value, err := work.Do(ctx, run, "fetch", func(context.Context) (registry.JSON, error) { return registry.JSON(lower), nil })
		return len(value), err
	})
	s.must("job", "submit", "steps", "[1]", "--id", "steps", "--wait")
	entry := regexp.MustCompile(`fetch +\[large value of 1048579 bytes, entry (\d+)]`).FindStringSubmatch(s.must("job", "history", "steps", "--output", "text"))
	if entry == nil {
		t.Fatal("the history does not name the step's value")
	}
	prints(lower+"\n", "job", "value", "steps", entry[1])
	prints(`"large":{`, "job", "history", "steps")
	prints("[1]\n", "job", "value", "steps", "input")
	prints("1048579\n", "job", "value", "steps", "result")

	// A script that claims jobs cannot read a large input, so it gets none.
	line := filepath.Join(t.TempDir(), "jobs.jsonl")
	s.check(os.WriteFile(line, []byte(`{"id":"idle","kind":"idle","input":`+lower+"}\n"), 0o600))
	s.must("job", "submit", "--jobs", line)
	if got := s.run("lease", "next", "--owner", "o", "--kind", "idle"); strings.Contains(got.stdout, "idle") {
		t.Errorf("lease next: %+v", got)
	}
	for args, code := range map[string]int{"idle result": cmdline.ExitError, "idle 99": cmdline.ExitError, "idle output": cmdline.ExitUsage, "idle": cmdline.ExitUsage} {
		if got := s.run(strings.Fields("job value " + args)...); got.code != code || got.stdout != "" {
			t.Errorf("job value %s: %+v", args, got)
		}
	}

	// A restore from a backup, and from one that was saved after the store had lost the six values.
	backups, store := t.TempDir(), filepath.Join(s.cluster.Node(0).DataDir, "values")
	complete := filepath.Join(backups, "holdfast-20200101T000000Z.hfs")
	prints("6 included", "backup", "save", complete, "--output", "text")
	restore := func(backup, dataDir string) *valueCheck {
		return decode[recovered](t, s.must("recover", "--data-dir", dataDir, "--peers", "n1="+s.cluster.Node(0).Addr, "--from-backup", backup, "--yes", "--force")).Values
	}
	objects, err := filepath.Glob(filepath.Join(store, "[0-9a-f]*", "*"))
	s.check(err)
	for _, object := range objects {
		s.check(os.WriteFile(object, []byte("changed"), 0o600))
	}
	for _, args := range [][]string{{"backup", "save", complete}, {"backup", "save", backups, "--keep", "1"}} {
		if got := s.run(args...); got.code != cmdline.ExitError || !strings.Contains(got.stderr, "lacks 6 of the large values") {
			t.Errorf("%q without the values: %+v", args, got)
		}
	}
	if check := restore(complete+".incomplete", t.TempDir()); check.Total != 6 || len(check.Missing) != 6 || check.Missing[0].ProcessID != "idle" {
		t.Errorf("the restore of that backup: %+v", check)
	}

	node := s.cluster.Node(0)
	s.check(errors.Join(node.Kill(), os.RemoveAll(node.DataDir)))
	if check := restore(complete, node.DataDir); check.Total != 6 || len(check.Missing) > 0 {
		t.Errorf("the restore of the complete backup: %+v", check)
	}
	s.check(errors.Join(node.Start(), node.AwaitReady(t.Context())))
	prints(lower+"\n", "job", "value", "j", "input")
	prints(upper+"\n", "job", "value", "j", "result")
}

func TestValueStoreCopy_DirectoryToBucket(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	bucket := s3test.Start(t)
	paralleltest.Await(t)
	s := newSite(t, 1)
	node := s.cluster.Node(0)
	dir := filepath.Join(node.DataDir, "values")
	values := make(map[string]string)
	submit := func(id string) {
		value, arg := largeString(t, id)
		s.must("job", "submit", "k", arg, "--id", id)
		values[id] = value
	}
	move := func() copyReport { return decode[copyReport](t, s.must("value-store", "copy", dir, bucket.Location)) }

	submit("a")
	bucket.SetReachable(false)
	if got := s.run("value-store", "copy", dir, bucket.Location); got.code != cmdline.ExitError || !strings.Contains(got.stderr, "check the endpoint") {
		t.Errorf("to an unreachable bucket: %+v", got)
	}
	backup := filepath.Join(t.TempDir(), "state.hfs")
	s.must("backup", "save", backup)
	restore := func() outcome {
		return s.run("recover", "--data-dir", t.TempDir(), "--peers", "n1=127.0.0.1:1", "--from-backup", backup, "--yes", "--force", "--value-store", bucket.Location)
	}
	if got := restore(); got.code != cmdline.ExitError || !strings.Contains(got.stderr, "no cluster was created") {
		t.Errorf("a restore of included values to an unreachable bucket: %+v", got)
	}
	bucket.SetReachable(true)
	move()
	submit("b")
	s.check(node.Kill())
	if report := move(); report.Copied != 1 || report.Present != 1 {
		t.Errorf("the second copy: %+v", report)
	}
	s.check(os.RemoveAll(dir))
	node.Use(binary, "--value-store", bucket.Location)
	s.check(node.Start())
	s.check(s.cluster.AwaitReady(t.Context()))
	submit("c")
	for id, want := range values {
		if got := s.must("job", "value", id, "input"); got != want+"\n" {
			t.Errorf("the input of %s is %.100q", id, got)
		}
	}

	if got := s.must("backup", "save", backup, "--output", "text"); !strings.Contains(got, "not included") {
		t.Errorf("the backup of a node with a bucket: %s", got)
	}
	bucket.SetReachable(false)
	if check := decode[recovered](t, restore().stdout).Values; check.Error == "" || len(check.Missing) > 0 {
		t.Errorf("a recovery while the bucket is unreachable: %+v", check)
	}
}
