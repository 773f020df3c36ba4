//go:build slow

package chaos

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/junit"
	"github.com/holdfast-registry/holdfast/registry"
)

// killAndTakeOver kills worker a, and gives its job j to worker b.
func (s *story) killAndTakeOver() {
	s.faults = append(s.faults, &fault{name: killWorker, worker: s.a, span: span{s.now, s.now + time.Second}})
	s.now += time.Second
	s.takeOver()
}

func TestResultsAreComparedWithTheBaseline(t *testing.T) {
	for name, c := range map[string]struct {
		// A fault disturbs only the first job.
		baseline, disturbed, undisturbed string
		differs                          bool
		want                             string
	}{
		"equal values":             {`{"a":1,"b":[2]}`, `{"b": [2], "a": 1}`, `{"a":1,"b":[2]}`, false, ""},
		"a changed value":          {`10`, `20`, `10`, true, "j result is 20, but 10 in the baseline"},
		"large numbers":            {`9007199254740992`, `9007199254740993`, `9007199254740992`, true, "is 9007199254740993"},
		"another type":             {`{"a":[1]}`, `{"a":null}`, `{"a":[1]}`, true, "result.a is null, but [1]"},
		"a longer list":            {`[1]`, `[1,1]`, `[1]`, true, "result is [1,1]"},
		"a random ID":              {`"x"`, `"y"`, `"z"`, false, "not known: they vary even in jobs that no fault disturbed"},
		"timestamps in a list":     {`[{"at":1}]`, `[{"at":2}]`, `[{"at":3}]`, false, "no fault disturbed: result[].at"},
		"a change beside them":     {`{"at":1,"sum":1}`, `{"at":2,"sum":2}`, `{"at":3,"sum":1}`, true, "result.sum is 2"},
		"inside a varying value":   {`{"a":[1]}`, `{"a":[2]}`, `{"a":[3,4]}`, false, "no fault disturbed: result.a"},
		"random keys of an object": {`{"a":{"x":1}}`, `{"a":{"y":1}}`, `{"a":{"z":1}}`, false, "no fault disturbed: result.a"},
	} {
		t.Run(name, func(t *testing.T) {
			baseline, round := plain(0), plain(1)
			round.killAndTakeOver()
			for j, result := range map[*job]string{&baseline.jobs[0]: c.baseline, &baseline.jobs[1]: c.baseline, &round.jobs[0]: c.disturbed, &round.jobs[1]: c.undisturbed} {
				j.Status.AwaitOutput.Value = registry.JSON(result)
			}
			for _, strict := range []bool{false, true} {
				v := verdictOf(Options{StrictResults: strict}, baseline, round)
				reported := slices.ContainsFunc(v.Lines(), func(l Line) bool { return strings.Contains(l.Text, "in the baseline") })
				wantLine(t, v, c.want)
				if reported != c.differs || v.Failed() != (strict && c.differs) {
					t.Errorf("strict %v: %+v", strict, v.Lines())
				}
			}
		})
	}
}

func TestACheckThatIsOffSaysSo(t *testing.T) {
	for want, c := range map[string]struct {
		check   Check
		happens func(s *story)
	}{
		"the baseline has no result for the input of 1 job": {checkResultDiffers, func(s *story) { s.jobs[1].Input.Metadata = registry.JSON("3") }},
		"a submit or another job did not complete":          {checkLost, func(s *story) { s.fail(); s.jobs = s.jobs[:1] }},
		"but none in the baseline":                          {checkSubmittedTwice, func(s *story) { s.submit(s.a, "refund").Identity.Kind = "refund" }},
		"their inputs differ":                               {checkSubmittedTwice, func(s *story) { s.submit(s.a, "other").Input.Metadata = registry.JSON("3") }},
		"is not the ID of a job":                            {checkNotPaid, func(s *story) { s.pay(s.a, "mail", "m").job = "order 7" }},
	} {
		round := plain(1)
		c.happens(round)
		v := verdictOf(Options{}, plain(0), round)
		wantLine(t, v, want)
		if !slices.ContainsFunc(v.Cases(), func(got junit.Case) bool { return got.Name == string(c.check) && got.Skipped != nil }) {
			t.Errorf("%q: JUnit does not skip %s", want, c.check)
		}
	}
}
