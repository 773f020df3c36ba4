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
	"slices"
	"strings"
	"sync/atomic"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobflags"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/core/userinput"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// jobSpec is a job to submit. Copies share their slices and pointers, so a field is only ever
// replaced as a whole.
type jobSpec struct {
	// line is the number of the job's line in --jobs, or 0.
	line         int
	kind         string
	input        registry.JSON
	id, causedBy *string
	once         bool
	policy       registry.ProcessPolicy
	notBefore    registry.Moment
	limitKeys    []string
	unique       *registry.UniqueKey
	debounce     *registry.DebounceKey
	serial       *registry.SerialKey
}

func (j *jobSpec) options() []work.Option {
	options := []work.Option{work.LimitKeys(j.limitKeys...), func(r *registry.ProcessRegistration) {
		r.Policy, r.NotBefore = j.policy, j.notBefore
		r.Unique, r.Debounce, r.Serial = j.unique, j.debounce, j.serial
	}}
	if j.id != nil {
		options = append(options, work.ID(*j.id))
	}
	if j.causedBy != nil {
		options = append(options, work.CausedBy(*j.causedBy))
	}
	if j.once {
		options = append(options, work.Once())
	}
	return options
}

// validate applies the checks of package work and of a node. It also generates a missing ID, so
// that an error can name a job whose submission has an unknown outcome.
func (j *jobSpec) validate() error {
	if j.id != nil {
		if err := rules.ValidateID("id", *j.id); err != nil {
			return err
		}
	}
	if j.causedBy != nil {
		if err := rules.ValidateID("caused_by", *j.causedBy); err != nil {
			return err
		}
	}
	job, err := work.Submit(context.Background(), validator{}, j.kind, j.input, j.options()...)
	j.id = new(job.ID)
	return err
}

// validator is a registry that checks registrations and stores nothing.
type validator struct {
	registry.Registry
	registry.Values
}

func (validator) RegisterProcess(_ context.Context, r registry.ProcessRegistration) (registry.ProcessRecord, error) {
	rules.CompleteRegistration(&r)
	return registry.ProcessRecord{ProcessRegistration: r}, rules.ValidateRegistration(r)
}

func (validator) StoreValue(_ context.Context, value registry.JSON) (registry.LargeValue, error) {
	large := rules.DescribeValue(value)
	large.Receipt = "not stored"
	return large, rules.ValidateUpload(large)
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
		// Concatenated files have a byte order mark in the middle.
		if text = bytes.TrimRight(bytes.TrimPrefix(text, []byte("\ufeff")), " \t\r\n"); len(text) == 0 {
			continue
		}
		if err := ctx.Err(); err != nil {
			return nil, fmt.Errorf("nothing was submitted: %w", err)
		}
		if len(specs) == maxJobs {
			return nil, cmdline.Usagef("--jobs", "%s has more than %d jobs: split it", sourceName(file), maxJobs)
		}
		err := spec.read(text)
		if err == nil {
			err = spec.validate()
		}
		if err == nil {
			err = spec.checkRepeat(byID[*spec.id])
		}
		if err != nil {
			located := *registry.AsError(err)
			located.Message = fmt.Sprintf("%s:%d: %s", sourceName(file), spec.line, located.Message)
			return nil, &cmdline.UsageError{Err: &located}
		}
		specs, byID[*spec.id] = append(specs, &spec), &spec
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
	if earlier == nil || earlier.kind == j.kind && earlier.once == j.once && registry.EqualJSON(earlier.input, j.input) {
		return nil
	}
	return cmdline.Usagef("id", "line %d has a different job with the ID %q", earlier.line, *j.id)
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
		read, known := jobFields[name]
		if !known {
			return cmdline.Usagef(name, `unknown field %q: the job's own data belongs in "input", and the other fields are %s`,
				ui.Shorten(name, ui.MaxNameBytes), cmdline.Listed(slices.DeleteFunc(slices.Sorted(maps.Keys(jobFields)), func(name string) bool { return name == "input" })))
		}
		if string(fields[name]) == "null" {
			continue
		}
		if err := read(j, fields[name]); err != nil {
			refusal := *registry.AsError(err)
			if !strings.HasPrefix(refusal.Message, name) {
				refusal.Message = name + ": " + refusal.Message
			}
			refusal.Fields.Field = name
			return &refusal
		}
	}
	if j.kind == "" {
		return cmdline.Usagef("kind", `the job has no kind: add "kind" to the line, or pass KIND as an argument`)
	}
	return nil
}

// jobFields reads the fields of a line, which are those of the message JobSpec.
var jobFields = map[string]func(j *jobSpec, raw registry.JSON) error{
	"kind": func(j *jobSpec, raw registry.JSON) error { return readPlain(raw, &j.kind, "a string") },
	"input": func(j *jobSpec, raw registry.JSON) error {
		j.input = raw
		return cmdline.CheckJSON(registry.MaxValueBytes, "input", raw)
	},
	"id":                 func(j *jobSpec, raw registry.JSON) error { return readID(raw, &j.id) },
	"caused_by":          func(j *jobSpec, raw registry.JSON) error { return readID(raw, &j.causedBy) },
	"priority":           func(j *jobSpec, raw registry.JSON) error { return readPlain(raw, &j.policy.Priority, priorityRange) },
	"attempts":           func(j *jobSpec, raw registry.JSON) error { return readPlain(raw, &j.policy.MaxFailures, wholeNumber) },
	"attempt_timeout_ms": func(j *jobSpec, raw registry.JSON) error { return readPlain(raw, &j.policy.AttemptMs, wholeNumber) },
	"timeout_ms":         func(j *jobSpec, raw registry.JSON) error { return readPlain(raw, &j.policy.TotalMs, wholeNumber) },
	"cleanup_timeout_ms": func(j *jobSpec, raw registry.JSON) error { return readPlain(raw, &j.policy.CleanupMs, wholeNumber) },
	"once":               func(j *jobSpec, raw registry.JSON) error { return readPlain(raw, &j.once, "true or false") },
	"limit_keys":         func(j *jobSpec, raw registry.JSON) error { return readPlain(raw, &j.limitKeys, "an array of strings") },
	"not_before":         func(j *jobSpec, raw registry.JSON) error { return registry.UnmarshalStrict(raw, &j.notBefore) },
	"unique": func(j *jobSpec, raw registry.JSON) error {
		j.unique = new(registry.UniqueKey)
		return registry.UnmarshalStrict(raw, j.unique)
	},
	"debounce": func(j *jobSpec, raw registry.JSON) error {
		j.debounce = new(registry.DebounceKey)
		return registry.UnmarshalStrict(raw, j.debounce)
	},
	"serial": func(j *jobSpec, raw registry.JSON) error {
		j.serial = new(registry.SerialKey)
		return registry.UnmarshalStrict(raw, j.serial)
	},
	"backoff": func(j *jobSpec, raw registry.JSON) error {
		policy, err := readPolicyField("backoff", raw)
		j.policy.Backoff = policy.Backoff
		return err
	},
	"labels": func(j *jobSpec, raw registry.JSON) error {
		policy, err := readPolicyField("labels", raw)
		for _, label := range policy.Labels {
			j.policy.Labels = append(jobflags.WithoutLabels(j.policy.Labels, label.Key), label)
			if len(j.policy.Labels) > registry.MaxLabels {
				return cmdline.Usagef("", "a job has at most %d", registry.MaxLabels)
			}
		}
		slices.SortFunc(j.policy.Labels, func(a, b registry.Label) int { return cmp.Compare(a.Key, b.Key) })
		return err
	},
}

const wholeNumber = "a whole number that is not negative"

var priorityRange = fmt.Sprint("a whole number from 0 to ", registry.MaxPriority)

// readPlain replaces a value with one that shares no memory with it.
func readPlain[T any](raw registry.JSON, into *T, expected string) error {
	var value T
	if json.Unmarshal(raw, &value) != nil {
		return cmdline.Usagef("", "expected %s, not %s", expected, ui.Shorten(string(raw), ui.MaxNameBytes))
	}
	*into = value
	return nil
}

// readID treats an empty ID as none, as the job API does.
func readID(raw registry.JSON, into **string) error {
	var id string
	err := readPlain(raw, &id, "a string")
	*into = nil
	if id != "" {
		*into = &id
	}
	return err
}

// readPolicyField decodes a value that has a JSON form only as part of a policy.
func readPolicyField(name string, raw registry.JSON) (policy registry.ProcessPolicy, err error) {
	err = registry.UnmarshalStrict(fmt.Appendf(nil, `{%q:%s}`, name, raw), &policy)
	return policy, err
}
