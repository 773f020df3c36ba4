package fsm

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

// outlivedAfter lets time pass, and returns what a replica would then delete.
func (r *rig) outlivedAfter(ms uint64) string {
	r.tick(ms)
	var ids []string
	r.replica().m.Read(func(v View) {
		pass := RetentionPass{NowMs: v.Position().ClockMs}
		for _, p := range pass.Next(v) {
			ids = append(ids, p.ProcessID)
		}
	})
	return strings.Join(ids, " ")
}

func newRelianceRig(t *testing.T) *rig {
	r := newLimitRig(t)
	r.must(&SetRetention{Rule: registry.RetentionRule{CompletedMs: 1, FailedMs: 1000}})
	r.must(uniqueJob("holder"))
	return r
}

func TestReliance_RetainsTheHolderWhileItsCauseCanRun(t *testing.T) {
	for name, cause := range map[string]*RegisterProcess{
		"an attached child": child("cause", "root"),
		"a submitted job":   withCause(work("cause", "deploy", registry.Rerunnable), "root"),
	} {
		t.Run(name, func(t *testing.T) {
			r := newRelianceRig(t)
			r.submit("deploy", "root")
			r.must(cause)
			r.must(withCause(uniqueJob("merged"), "cause"))
			holder := r.must(completion("holder", success("1"))).Process
			want(t, "while the cause runs", r.outlivedAfter(10), "")
			want(t, "deletions by an earlier choice", r.must(&PruneProcesses{Processes: []Prunable{{"holder", holder.revision}}, Outlived: true}).Pruned.Processes, 0)

			other := r.replica()
			other.must(completion("cause", success("1")))
			want(t, "after it has succeeded", other.outlivedAfter(10), "holder")

			r.must(completion("cause", canceled))
			want(t, "while its root runs", r.outlivedAfter(2000), "")
			r.must(completion("root", canceled))
			want(t, "while its root can be continued", r.outlivedAfter(10), "")
			want(t, "after that", strings.HasPrefix(r.outlivedAfter(2000), "holder root"), true)
		})
	}
}

func TestReliance_MutualOnesExpire(t *testing.T) {
	r := newRelianceRig(t)
	for _, id := range []string{"other", "into-other"} {
		job := uniqueJob(id)
		job.Registration.Unique.Key = "other"
		r.must(withCause(job, "holder"))
	}
	r.must(withCause(uniqueJob("into-holder"), "other"))
	r.must(completion("holder", canceled))
	r.must(completion("other", canceled))
	want(t, "the deletions", r.outlivedAfter(2000), "holder other")
}

func TestReliance_NeedsAccessToTheCause(t *testing.T) {
	r := newRelianceRig(t)
	r.token("mailer", registry.Token{Role: registry.RoleApp, Kinds: []string{"mail"}})
	r.submit("deploy", "foreign")
	r.done(r.by("mailer", withCause(uniqueJob("merged"), "foreign")))
	r.must(completion("holder", success("1")))
	want(t, "the deletions", r.outlivedAfter(10), "holder")
}
