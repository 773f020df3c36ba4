//go:build slow

package chaos

import (
	"regexp"
	"strings"
	"testing"
)

var jobFiles = map[string]struct {
	jobs    int
	refusal string
}{
	`{"kind":"a"}`: {jobs: 1},
	"\ufeff{\"kind\":\"a\",\"id\":\"1\"}\r\n\r\n{\"kind\":\"b\",\"input\":[1]}\r\n":      {jobs: 2},
	"[\n {\"kind\": \"a\"},\n {\n\"kind\": \"b\"}\n]\n":                                  {jobs: 2},
	"\xff\xfe{\x00\"\x00k\x00i\x00n\x00d\x00\"\x00:\x00\"\x00a\x00\"\x00}\x00":           {jobs: 1},
	`{"registration":{"id":"1","disposition":"rerunnable","input":{"type":"external"}}}`: {jobs: 1},

	"":                                      {refusal: "line 1: the file contains no jobs"},
	"{\"kind\":\"a\"}\n\n{\"knid\":\"a\"}":  {refusal: `line 3: expected a job like`},
	"{\"kind\":\"a\"}\n{\"input\":1}":       {refusal: `line 2: the job has no "kind"`},
	"{\"kind\":\"a\"}\n{\"kind\":\"\xe4\"}": {refusal: "line 2: the text is not UTF-8"},
	"[{\"kind\":\"a\"},\n{\"kind\":1}]":     {refusal: "line 2"},
	"[{\"kind\":\"a\"}\n":                   {refusal: "line 2"},
	"{\"kind\":\"a\"}\n]":                   {refusal: "line 2: unexpected text"},
	`{"registration":{"idd":"1"}}`:          {refusal: "line 1"},
	`{"kind":"a","registration":{}}`:        {refusal: "cannot be combined"},
}

func TestFilesWithJobs(t *testing.T) {
	for file, want := range jobFiles {
		jobs, err := ParseJobs([]byte(file))
		if len(jobs) != want.jobs || (err == nil) != (want.refusal == "") || err != nil && !strings.Contains(err.Error(), want.refusal) {
			t.Errorf("%q: %d jobs, %v", file, len(jobs), err)
		}
	}
	if _, err := ParseJobs([]byte(strings.Repeat("{\"kind\":\"a\"}\n", MaxJobs+1))); err == nil || !strings.Contains(err.Error(), "line 20001: too many jobs: a round has at most") {
		t.Errorf("too many jobs: %v", err)
	}
}

func TestAnUnknownCheckIsRefusedByItsLine(t *testing.T) {
	if _, err := ParseAcceptances([]byte("# known\nlost\npayed-twice x")); err == nil || !strings.Contains(err.Error(), `line 3: "payed-twice"`) {
		t.Error(err)
	}
}

func FuzzFilesOfUsers(f *testing.F) {
	for file := range jobFiles {
		f.Add([]byte(file))
	}
	f.Add([]byte("went-on handler \"re*\" # known\n"))
	namesLine := regexp.MustCompile(`^line [1-9]\d*: `)
	f.Fuzz(func(t *testing.T, file []byte) {
		jobs, err := ParseJobs(file)
		if err == nil && len(jobs) == 0 || err != nil && !namesLine.MatchString(err.Error()) {
			t.Errorf("%d jobs, %v", len(jobs), err)
		}
		if _, err := ParseAcceptances(file); err != nil && !namesLine.MatchString(err.Error()) {
			t.Error(err)
		}
	})
}
