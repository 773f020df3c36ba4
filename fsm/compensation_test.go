package fsm

import "testing"

func compensatingChild(id, parent string) *RegisterProcess {
	body := child(id, parent)
	body.Registration.Parent.Compensating = true
	return body
}

func TestCompensationRetainsItsRootAfterARestore(t *testing.T) {
	r := newTreeRig(t)
	r.must(&RaiseFormat{Format: 4})
	r.must(compensatingChild("refund", "root"))
	r.must(cancellation("root", false))
	r = r.replica()
	want(t, "pruned during the refund", r.prune(never).Processes, 0)
	r.must(cancellation("refund", false))
	want(t, "pruned after the refund", r.prune(never).Processes, 2)
}

func TestCompensationSurvivesInATreeThatWasDeletedBeforeItsSpawn(t *testing.T) {
	r := newTreeRig(t)
	r.must(&RaiseFormat{Format: 4})
	r.must(child("middle", "root"))
	r.must(cancellation("root", false))
	want(t, "pruned before the spawn", r.prune(never).Processes, 1)
	r.must(compensatingChild("refund", "middle"))
	r.cancelChildren(10)
	want(t, "pruned after the spawn", r.prune(never).Processes, 1)
	r.cancelChildren(10)
	want(t, "granted", r.granted(1), "refund")
}
