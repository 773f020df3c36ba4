package jobapi_test

import "testing"

func TestRetryJob_IsAppliedOnce(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	a.call("SignalJob", `{"job_id": "j", "name": "go"}`)
	a.twice("RetryJob", `{"job_id": "j", "request_id": "early"}`).has(`{"job": {"id": "j", "duplicate": false}}`)
	a.call("CancelJob", `{"job_id": "j"}`)
	a.call("RetryJob", `{"job_id": "j", "request_id": "early"}`).has(`{"job": {"id": "j"}}`)

	const copied = `{"job": {"id": "j-retry-1", "duplicate": false}, "warnings": ["the unread signals [\"go\"] stay with j: send them again if they still apply"]}`
	a.twice("RetryJob", `{"job_id": "j", "request_id": "r"}`).has(copied)
	a.call("RetryJob", `{"job_id": "j"}`).has(`{"job": {"id": "j-retry-1", "duplicate": true}}`)
	a.call("CancelJob", `{"job_id": "j-retry-1"}`)
	a.call("RetryJob", `{"job_id": "j", "request_id": "r"}`).has(copied)
}

func TestRetryJob_RepeatsAOnceJobOnlyIfAsked(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", `, "once": true`)
	x := a.poll()
	x.advance(`"records": []`)
	x.finish(`"failure": {"code": "down", "message": "no"}`)
	a.call("RetryJob", `{"job_id": "j", "again": true}`).has(`{"code": "InvalidArgument"}`)
	a.call("RetryJob", `{"job_id": "j", "include_once": true}`).has(`{"job": {"id": "j-retry-1"}}`)
}

func TestRetryJob_SkipsAnIDThatIsTaken(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	a.submit("j-retry-1", "")
	a.call("CancelJob", `{"job_id": "j"}`)
	a.twice("RetryJob", `{"job_id": "j"}`).has(`{"job": {"id": "j-retry-2", "duplicate": true}}`)
}

func TestRetryJob_FindsWhatMattersAmongManyCopies(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", `, "once": true`)
	a.call("CancelJob", `{"job_id": "j"}`)
	for number := 1; number <= 11; number++ {
		a.call("RetryJob", `{"job_id": "j", "request_id": "r%d", "include_once": true}`, number).has(`{"job": {"id": "j-retry-%d"}}`, number)
		if number == 3 {
			x := a.poll()
			x.advance(`"records": []`)
			x.finish(`"failure": {"code": "down"}`)
		} else {
			a.call("CancelJob", `{"job_id": "j-retry-%d"}`, number)
		}
	}
	a.call("RetryJob", `{"job_id": "j", "request_id": "r5"}`).has(`{"job": {"id": "j-retry-5"}}`)
	a.call("RetryJob", `{"job_id": "j-retry-7"}`).has(`{"field": "include_once", "process_id": "j-retry-3"}`)
}

func TestRetryJob_ChecksTheChildrenOfEveryCopy(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	a.call("CancelJob", `{"job_id": "j"}`)
	a.call("RetryJob", `{"job_id": "j"}`)
	first := a.poll()
	first.advance(`"records": [{"path": "c", "spawn": {"job": {"kind": "job", "once": true}}}]`)
	child := a.poll()
	child.advance(`"records": []`)
	child.finish(`"result": 1`)
	first.finish(`"failure": {"final": true}`)
	a.call("RetryJob", `{"job_id": "j", "include_once": true}`).has(`{"field": "again", "process_id": "j-retry-1"}`)
	copied := a.call("RetryJob", `{"job_id": "j", "include_once": true, "again": true}`)
	a.call("CancelJob", `{"job_id": %s}`, copied.at("job", "id"))
	a.call("RetryJob", `{"job_id": "j"}`).has(`{"field": "include_once"}`)
}
