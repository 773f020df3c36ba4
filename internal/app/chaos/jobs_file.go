package chaos

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/core/userinput"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// Job is an entry of the --jobs file: a job for [work.Submit], or a full process registration.
type Job struct {
	id, kind     string
	input        json.RawMessage
	registration *registry.ProcessRegistration
}

// ParseJobs parses a stream or an array of JSON objects. Errors include the line number.
func ParseJobs(file []byte) ([]Job, error) {
	text, err := plainText(file)
	if err != nil {
		return nil, err
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	inArray := bytes.HasPrefix(bytes.TrimSpace(text), []byte("["))
	if inArray {
		_, _ = decoder.Token() // the bracket
	}
	line := func() int {
		rest := bytes.TrimLeft(text[decoder.InputOffset():], ", \t\r\n")
		return 1 + bytes.Count(text[:len(text)-len(rest)], []byte("\n"))
	}
	var jobs []Job
	for decoder.More() {
		at := line()
		job, err := decodeJob(decoder)
		if err == nil && len(jobs) == MaxJobs {
			err = fmt.Errorf("too many jobs: a round has at most %d", MaxJobs)
		}
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", at, err)
		}
		jobs = append(jobs, job)
	}
	if inArray {
		if _, err := decoder.Token(); err != nil {
			return nil, fmt.Errorf("line %d: the array is not closed", line())
		}
	}
	at := line()
	if _, err := decoder.Token(); err != io.EOF {
		return nil, fmt.Errorf("line %d: unexpected text after the last job", at)
	}
	if len(jobs) == 0 {
		return nil, errors.New("line 1: the file contains no jobs; expected a line like " + exampleJob)
	}
	return jobs, nil
}

const exampleJob = `{"kind": "invoice", "input": {"cents": 100}}`

func decodeJob(decoder *json.Decoder) (Job, error) {
	var form struct {
		ID, Kind            string
		Input, Registration json.RawMessage
	}
	if err := decoder.Decode(&form); err != nil {
		return Job{}, fmt.Errorf(`expected a job like %s, with an optional "id": %w`, exampleJob, err)
	}
	job := Job{id: form.ID, kind: form.Kind, input: form.Input}
	switch {
	case form.Registration != nil && (form.ID != "" || form.Kind != "" || form.Input != nil):
		return Job{}, errors.New(`"registration" cannot be combined with id, kind or input: set them inside it`)
	case form.Registration != nil:
		job.registration = new(registry.ProcessRegistration)
		return job, registry.UnmarshalStrict(form.Registration, job.registration)
	case form.Kind == "":
		return Job{}, errors.New(`the job has no "kind"`)
	case form.ID != "":
		return job, rules.ValidateID("id", form.ID)
	}
	return job, nil
}

func (j Job) submit(ctx context.Context, r registry.Registry) (err error) {
	switch {
	case j.registration != nil:
		_, err = r.RegisterProcess(ctx, *j.registration)
	case j.id != "":
		_, err = work.Submit(ctx, r, j.kind, j.input, work.ID(j.id))
	default:
		_, err = work.Submit(ctx, r, j.kind, j.input)
	}
	return err
}

// plainText returns file as valid UTF-8 without a byte order mark.
func plainText(file []byte) ([]byte, error) {
	text, err := userinput.Decode(file)
	if err != nil {
		return nil, err
	}
	return text, userinput.CheckUTF8(text)
}
