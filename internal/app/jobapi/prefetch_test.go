package jobapi_test

import "testing"

const prefetchingPoll = `{` + worker + `, "poll_id": %q, "lease_ms": 600000, "limit": 5, "prefetch": 4, "repeat": %t}`

func TestPollJobs_PrefetchStopsAtAJobThatACrashCouldHarm(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j0", `, "once": true`)
	a.submit("j1", "")
	a.submit("j2", `, "once": true`)
	a.submit("j3", "")
	for _, repeat := range []bool{false, true} {
		a.call("PollJobs", prefetchingPoll, "p", repeat).has(`{"attempts": [{"lease": {"job_id": "j0"}}, {"lease": {"job_id": "j1"}}]}`)
	}
	a.poll().has(`{"lease": {"job_id": "j2"}}`)
}

func TestFinishJobs_UnstartedAttemptDoesNotCount(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	a.poll().finish(`"unstarted": true`)
	x := a.poll()
	x.has(`{"attempt": 1}`)
	x.finish(`"release": true`)
	a.poll().has(`{"attempt": 2}`)
}
