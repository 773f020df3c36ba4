package fsm

import (
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func unfinishedCap(most uint64) registry.Limit { return registry.Limit{Unfinished: &most} }

func withCause(job *RegisterProcess, cause string) *RegisterProcess {
	job.Registration.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: cause}
	return job
}

func TestShare_RejectsOnlyNewWork(t *testing.T) {
	r := newLimitRig(t)
	r.token("mailer", registry.Token{Role: registry.RoleApp, Kinds: []string{"mail"}})
	r.submit("report", "started finished queued")
	r.granted(2)
	r.must(completion("finished", success("1")))
	r.must(limitOf("kind/", unfinishedCap(1)))
	r.must(uniqueJob("first"))
	mail := func() *RegisterProcess { return work("new", "mail", registry.Rerunnable) }
	schedule := fullSchedule()
	schedule.Row.Version, schedule.Jobs = 0, []RegisterProcess{*mail()}
	for name, body := range map[string]Body{
		"another kind": work("new", "video", registry.Rerunnable), "a repeat": uniqueJob("first"), "a merge": uniqueJob("new"),
		"a started cause": withCause(mail(), "started"), "a schedule": schedule,
	} {
		if result := r.replica().do(body); result.Process == nil {
			t.Errorf("%s is rejected: %v", name, result.Refusal)
		}
	}
	for _, cause := range []string{"queued", "finished", "unknown"} {
		r.refused(r.do(withCause(mail(), cause)), registry.CodeQuotaExceeded)
	}
	r.refused(r.by("mailer", withCause(mail(), "started")), registry.CodeQuotaExceeded)
	r.must(completion("first", success("1")))
	r.must(mail())
}

func TestShare_CountsEventsAfterARestore(t *testing.T) {
	r := newLimitRig(t)
	r.submit("mail", "a")
	r.must(limitOf("kind/mail", registry.Limit{Bytes: new(uint64(2000))}))
	r.replica().submit("mail", "b")
	r.must(note("a", strings.Repeat("1", 2000), ""))
	refusal := r.refused(r.replica().do(work("b", "mail", registry.Rerunnable)), registry.CodeQuotaExceeded)
	want(t, "the cap", refusal.Fields.Detail+" "+refusal.Fields.Field, "kind/mail bytes")
}

func TestShare_AllowsPrefetching(t *testing.T) {
	r := newLimitRig(t)
	r.must(limitOf("kind/", unfinishedCap(9)))
	p := r.must(work("a", "mail", registry.Rerunnable)).Process
	want(t, "under a share", r.m.state.mayPrefetch(p), true)
	r.must(limitOf("kind/", running(9)))
	want(t, "under a concurrency limit too", r.m.state.mayPrefetch(p), false)
}

// Clients read these types, change a part, and write them back without the fields that they do not know.
func TestNewerFields_SurviveAnOlderClient(t *testing.T) {
	// decide.SetSchedule keeps the budget and the failure handler of a schedule's job.
	keptIfAbsent := []string{"Limit.Unfinished", "Limit.Bytes", "Limit.UnitRates", "Limit.PausableBy", "ProcessRegistration.Budget", "ProcessRegistration.OnFailure", "RetentionRule.WhenFullAfterMs"}
	// The job of a schedule has no parent, and the other types are only inside those fields.
	exemptTypes := []string{"ParentLink", "UnitRates", "UnitRate", "KindList", "Budget", "Amount"}
	newer := regexp.MustCompile(`format=([4-9]|\d\d)`)
	for _, written := range []any{registry.Limit{}, registry.ScheduleSpec{}, registry.ProcessPolicy{}, registry.RetentionRule{}} {
		walkStored(reflect.TypeOf(written), func(name string, f reflect.StructField) {
			typeName, _, _ := strings.Cut(name, ".")
			if newer.MatchString(f.Tag.Get("codec")) && !slices.Contains(keptIfAbsent, name) && !slices.Contains(exemptTypes, typeName) {
				t.Errorf("a client of 0.3.0 would erase %s: make it optional, keep the stored value in apply if it is absent, and list it here", name)
			}
		})
	}
}
