package submitcmd

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobflags"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/core/userinput"
	"github.com/holdfast-registry/holdfast/registry"
)

// jobSpec is a job to submit. Copies share their slices and pointers, so a field is only ever
// replaced as a whole.
type jobSpec struct {
	// line is the number of the job's line in --jobs, or 0.
	line  int
	kind  string
	input registry.JSON
	// policy comes from the policy flags, and the options override it.
	policy *registry.ProcessPolicy
	jobs.Options
}

func (j *jobSpec) registration() (registry.ProcessRegistration, error) {
	job := jobs.New(j.kind, j.input, uint64(time.Now().UnixMilli()))
	job.Policy = *j.policy
	j.Apply(&job)
	if job.Budget != nil && jobflags.IsEmptyBudget(*job.Budget) {
		job.Budget = nil // a cluster without budgets would reject an empty one
	}
	err := jobs.Complete(&job)
	return job, err
}

// prepare validates the job and compacts its input. It also generates a missing ID, so that an error
// can name a job whose submission has an unknown outcome.
func (j *jobSpec) prepare() (err error) {
	if err := cmp.Or(checkID("id", j.ID), checkID("caused_by", j.CausedBy), checkID("on_failure", j.OnFailure), jobs.CheckKind(j.kind)); err != nil {
		return err
	}
	if j.input, err = journal.Marshal(j.input); err != nil {
		return err
	}
	job, err := j.registration()
	if err != nil {
		return err
	}
	j.ID = new(job.ID)
	return cmp.Or(jobflags.CheckPadding(&job), jobs.Validate(job))
}

func checkID(field string, id *string) error {
	if id == nil {
		return nil
	}
	return rules.ValidateID(field, *id)
}

// Limits of --jobs, which is held in memory so that all of it is validated first.
const (
	maxJobsBytes = 256 << 20
	maxJobs      = 1_000_000
)

// sourceName returns what messages call the value of --jobs.
func sourceName(file string) string {
	if file == "-" {
		return "stdin"
	}
	return file
}

// readJobs reads and validates a JSON Lines file.
func (g *group) readJobs(ctx context.Context, file string, defaults *jobSpec) ([]*jobSpec, error) {
	content, err := g.readJobsFile(file)
	if err != nil {
		return nil, err
	}
	var specs []*jobSpec
	var line atomic.Int64
	defer g.term.Every(remote.SilentFor, g.term.Progress("validated %d of %d lines", &line, bytes.Count(content, []byte("\n"))))()
	byID := make(map[string]*jobSpec)
	for text := range bytes.Lines(content) {
		spec := *defaults
		spec.line = int(line.Add(1))
		if text = bytes.TrimRight(text, " \t\r\n"); len(text) == 0 {
			continue
		}
		if bytes.HasPrefix(text, []byte("\ufeff")) {
			return nil, cmdline.Usagef("--jobs", "%s: line %d begins with a byte order mark: submit the files separately instead of joining them", sourceName(file), spec.line)
		}
		if err := ctx.Err(); err != nil {
			return nil, fmt.Errorf("nothing was submitted: %w", err)
		}
		if len(specs) == maxJobs {
			return nil, cmdline.Usagef("--jobs", "%s has more than %d jobs: split it", sourceName(file), maxJobs)
		}
		err := spec.read(text)
		if err == nil {
			err = spec.prepare()
		}
		if err == nil {
			err = spec.checkRepeat(byID[*spec.ID])
		}
		if err != nil {
			located := *registry.AsError(err)
			located.Message = fmt.Sprintf("%s:%d: %s", sourceName(file), spec.line, located.Message)
			return nil, &cmdline.UsageError{Err: &located}
		}
		specs, byID[*spec.ID] = append(specs, &spec), &spec
	}
	return specs, nil
}

func (g *group) readJobsFile(file string) (content []byte, err error) {
	if file == "-" {
		content, err = userinput.Read(g.term.Stdin, "stdin", maxJobsBytes)
	} else {
		if _, missing := os.Stat(file); missing != nil {
			file = strings.TrimPrefix(file, "@") // as for a JSON value
		}
		content, err = userinput.ReadFile(file, maxJobsBytes)
	}
	if _, large := errors.AsType[*userinput.TooLargeError](err); large {
		return nil, cmdline.Usagef("--jobs", "--jobs: %v: split it", err)
	} else if err != nil {
		return nil, cmdline.Usagef("--jobs", "--jobs: %v", err)
	}
	return content, nil
}

// checkRepeat rejects a job that the cluster would reject because of an earlier one with its ID.
func (j *jobSpec) checkRepeat(earlier *jobSpec) error {
	if earlier == nil || earlier.kind == j.kind && *earlier.Once == *j.Once && registry.EqualJSON(earlier.input, j.input) {
		return nil
	}
	return cmdline.Usagef("id", "line %d has a different job with the ID %q", earlier.line, *j.ID)
}

// read sets the fields that a line has. As in the HTTP API, a null field counts as absent.
func (j *jobSpec) read(line []byte) error {
	const shape = `each line must be one JSON object, such as {"kind":"resize","input":{"file":"a.png"}}`
	if err := jsontext.Check(line, registry.MaxJSONDepth+1); err != nil {
		return cmdline.Usagef("--jobs", "not valid JSON: %s; %s", strings.Replace(err.Error(), " at line 1, column ", " at column ", 1), shape)
	}
	var fields map[string]registry.JSON
	if jsontext.First(line) != '{' || json.Unmarshal(line, &fields) != nil {
		return cmdline.Usagef("--jobs", "%s", shape)
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if !slices.Contains(lineFields, name) {
			return cmdline.Usagef(name, `unknown field %q: the job's own data belongs in "input", and the other fields are %s`,
				ui.Shorten(name, ui.MaxNameBytes), cmdline.Listed(slices.DeleteFunc(slices.Clone(lineFields), func(name string) bool { return name == "input" })))
		}
		if string(fields[name]) == "null" {
			continue
		}
		if err := j.readField(name, fields[name]); err != nil {
			return jobs.ErrorInField(name, err)
		}
	}
	if j.kind == "" {
		return cmdline.Usagef("kind", `the job has no kind: add "kind" to the line, or pass KIND as an argument`)
	}
	return nil
}

// lineFields are the fields of a line, which are those of the message JobSpec, in alphabetical order.
var lineFields = slices.Sorted(slices.Values(append(jobs.OptionNames(), "kind", "input")))

func (j *jobSpec) readField(name string, raw registry.JSON) error {
	switch name {
	case "kind":
		return jobs.ReadValue(raw, reflect.ValueOf(&j.kind).Elem())
	case "input":
		j.input = raw
		return cmdline.CheckJSON(registry.MaxValueBytes, "input", raw)
	case "labels":
		j.Labels = j.policy.Labels
	}
	return j.Read(name, raw)
}
