package fsm

import (
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func uniqueJob(id string) *RegisterProcess {
	job := work(id, "mail", registry.Rerunnable)
	job.Registration.Unique = &registry.UniqueKey{Key: "k"}
	return job
}

func serialJob(id, key string) *RegisterProcess {
	job := work(id, "mail", registry.Rerunnable)
	job.Registration.Serial = &registry.SerialKey{Key: key}
	return job
}

func TestOnlyTheLatestMergedIDsAreRetained(t *testing.T) {
	r := newLimitRig(t)
	holder := r.must(uniqueJob("holder")).Process
	for i := range registry.MaxMergedIDs {
		r.m.state.merge(holder, uniqueJob(rowID(i)))
	}
	r.must(uniqueJob("one more"))
	r.must(completion("holder", success("1")))
	want(t, "the process for the oldest retained ID", r.must(uniqueJob(rowID(1))).Process.id, "holder")
	want(t, "the process for a forgotten ID", r.must(uniqueJob(rowID(0))).Process.id, rowID(0))
	r.m.Read(func(v View) { want(t, "the count", v.Process("holder").Merged, registry.MaxMergedIDs+1) })

	r.must(completion(rowID(0), success("1")))
	r.pass(1)
	step := r.must(&PruneTerminalProcesses{CutoffMs: never}).Pruned
	want(t, "processes in a prune step that deletes as many merged IDs", step.Processes, 1)
	want(t, "the bytes of merged IDs after it", r.m.state.merges.bytes, 0)
}

func TestOnlyTheFirstSubmissionOfAnIDCountsAgainstTheQuota(t *testing.T) {
	r := newLimitRig(t)
	r.must(uniqueJob("holder"))
	measure := func() (bytes uint64, grows bool) {
		r.m.Read(func(v View) { bytes, grows = v.Bytes(), v.Grows(&Command{Body: uniqueJob("duplicate")}) })
		return bytes, grows
	}
	before, first := measure()
	r.must(uniqueJob("duplicate"))
	if after, repeat := measure(); !first || repeat || after <= before {
		t.Errorf("a duplicate grows the state: %v, its repeat: %v, from %d to %d bytes", first, repeat, before, after)
	}
}

func TestTheEndOfASerialJobWakesAClaimForTheNext(t *testing.T) {
	r := newLimitRig(t)
	next := serialJob("next", "k")
	next.Registration.Identity.Kind = "other"
	r.must(serialJob("first", "k"))
	r.must(next)
	result := r.entry(r.term, r.term, Command{Body: completion("first", success("1"))})
	want(t, "the kinds to wake", fmt.Sprint(result.Ready), "[other]")
}

func TestARecoveredClusterPassesOnTheKeysOfItsLeases(t *testing.T) {
	r := newLimitRig(t)
	for _, key := range []string{"finished", "pruned"} {
		r.must(serialJob(key, key))
		r.must(serialJob("after-"+key, key))
	}
	want(t, "the first grants", r.granted(9), "finished pruned")
	r.must(completion("pruned", success("1")))
	r.pass(1)
	r.must(&PruneTerminalProcesses{CutoffMs: never})
	r.must(completion("finished", success("1")))
	want(t, "grants while the leases are live", r.granted(9), "")
	r.m.Begin(Beginning{ClusterID: "new", Member: Member{"n1", "i1"}, First: 1 << 40, ClockMs: r.stamp})
	r.index = 1
	r.takeover(2)
	r.liftHold()
	want(t, "grants in the new cluster", r.granted(9), "after-finished after-pruned")
}

// BenchmarkSerialKeys registers, claims and completes a job beside the queues of other keys.
func BenchmarkSerialKeys(b *testing.B) {
	for _, keys := range []int{0, 10, 1_000_000} {
		b.Run(fmt.Sprint("keys=", keys), func(b *testing.B) {
			r := newLimitRig(b)
			job := func(n int) *RegisterProcess {
				if keys == 0 {
					return work(fmt.Sprintf("%09d", n), "mail", registry.Rerunnable)
				}
				return serialJob(fmt.Sprintf("%09d", n), fmt.Sprint("chat/", n*7919%keys))
			}
			n := 0
			for ; n < 2*max(keys, 10); n++ {
				job(n).apply(r.m.state, Command{})
			}
			end := completion("", success("1"))
			for ; b.Loop(); n++ {
				r.applyAlone(job(n))
				end.ProcessID = r.applyAlone(claimFor(1, "mail")).Claims[0].Process.id
				r.applyAlone(end)
				r.applyAlone(release(end.ProcessID, "t"))
			}
		})
	}
}
