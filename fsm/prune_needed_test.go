package fsm

import (
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func asJob(body *RegisterProcess) *RegisterProcess {
	body.Registration.EventTypes = append(body.Registration.EventTypes, registry.ProcessEventType{Name: rules.EventStep})
	return body
}

// onBothPrunes runs a test with each command that prunes by age. prune returns how many processes the
// command has deleted, and how many it has spared.
func onBothPrunes(t *testing.T, format uint32, test func(r *rig, prune func() [2]uint64)) {
	for name, command := range map[string]func(*rig) Body{
		"all": func(*rig) Body { return &PruneTerminalProcesses{CutoffMs: never} },
		"chosen": func(r *rig) Body {
			body := &PruneProcesses{Spares: format >= SparingFormat}
			r.m.state.ended.Scan(func(at moment) bool {
				body.Processes = append(body.Processes, Prunable{at.id, r.record(at.id).Revision})
				return true
			})
			return body
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRigAt(t, format)
			test(r, func() [2]uint64 {
				step := r.must(command(r)).Pruned
				return [2]uint64{step.Processes, step.Spared}
			})
		})
	}
}

func (r *rig) submitChain() {
	r.must(asJob(work("parent", "job", registry.Rerunnable)))
	r.must(withCause(asJob(work("child", "job", registry.Rerunnable)), "parent"))
	r.must(withCause(asJob(work("grandchild", "job", registry.Rerunnable)), "child"))
	r.must(withCause(work("no job", "job", registry.Rerunnable), "parent"))
	r.must(completion("no job", success("1")))
	r.must(completion("grandchild", success("1")))
	r.must(completion("child", canceled))
}

func TestPrune_SparesANeededJob(t *testing.T) {
	onBothPrunes(t, 8, func(r *rig, prune func() [2]uint64) {
		r.submitChain()
		want(r, "while the parent runs", prune(), [2]uint64{1, 2})
		r.must(completion("parent", canceled))
		want(r, "together with the parent", prune(), [2]uint64{3, 0})
	})
}

func TestPrune_SparesNoNeededJobBelowFormat8(t *testing.T) {
	onBothPrunes(t, 7, func(r *rig, prune func() [2]uint64) {
		r.submitChain()
		want(r, "while the parent runs", prune(), [2]uint64{3, 0})
	})
}

func TestPrune_SparesTheJobsOfAFailedParentThatRemains(t *testing.T) {
	r := newRigAt(t, 8)
	r.submitChain()
	r.tick(1000)
	cutoffMs := r.must(completion("parent", canceled)).Process.updatedAtMs
	want(t, "the spared jobs", r.prune(cutoffMs).Spared, 2)
}

func TestPrune_DeletesJobsThatOnlyNeedEachOther(t *testing.T) {
	onBothPrunes(t, 8, func(r *rig, prune func() [2]uint64) {
		r.must(asJob(uniqueJob("holder")))
		for _, id := range []string{"other", "into-other"} {
			job := asJob(uniqueJob(id))
			job.Registration.Unique.Key = "other"
			r.must(withCause(job, "holder"))
		}
		r.must(withCause(asJob(uniqueJob("into-holder")), "other"))
		r.must(completion("holder", canceled))
		want(r, "while a job that it has absorbed runs", prune(), [2]uint64{0, 1})
		r.must(completion("other", canceled))
		want(r, "once both have finished", prune(), [2]uint64{2, 0})
	})
}
