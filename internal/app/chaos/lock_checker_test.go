package chaos

import (
	"errors"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/probe"
)

const storyTTL = 10 * time.Second

// lockStory builds the history of a round without jobs, using the same calls as a real run. It begins
// when worker a has got the lock with token 1, and has written.
type lockStory struct {
	*history
	now  time.Duration
	a, b *worker
}

func newLockStory(number int) *lockStory {
	s := &lockStory{history: newHistory(number, 1), now: time.Second}
	s.locks = newLockHistory()
	s.locks.held, s.locks.lasting, s.locks.regular = 1, 1, true
	s.a, s.b = &worker{name: workerName(0)}, &worker{index: 1, name: workerName(1)}
	s.workers = []*worker{s.a, s.b}
	s.tell(s.a, probe.Granted, 1)
	s.write(s.a, 1)
	return s
}

func (s *lockStory) tell(w *worker, event probe.Event, token uint64) {
	s.now += time.Millisecond
	s.recordLock(s.now, w, probe.Report{Event: event, Job: "leader", FencingToken: token, LeaseToken: fmt.Sprint(token), TTLMs: uint64(storyTTL.Milliseconds())})
}

func (s *lockStory) write(w *worker, token uint64) (accepted bool) {
	s.now += time.Millisecond
	return s.locks.store(s.now, w, "leader", token) == nil
}

// expire lets worker b take the lock after a TTL, and write.
func (s *lockStory) expire() {
	s.now += storyTTL
	s.tell(s.b, probe.Granted, 2)
	s.write(s.b, 2)
}

func (s *lockStory) writeAfter(delay time.Duration) {
	s.now += delay
	s.write(s.a, 1)
}

func (s *lockStory) verdict(o Options) *Verdict {
	o.Locks = true
	baseline := newLockStory(0)
	for _, round := range []*lockStory{baseline, s} {
		round.to = round.now + time.Second
		for _, w := range round.workers {
			if w.to == 0 {
				w.to = round.to
			}
		}
	}
	return checkRounds(&o, []*history{baseline.history, s.history})
}

func TestCheckLocks_Rules(t *testing.T) {
	const late = storyTTL + time.Second
	for _, c := range []struct {
		name    string
		happens func(s *lockStory)
		want    Check
	}{
		{"a holder writes for as long as it likes", func(s *lockStory) { s.writeAfter(5 * storyTTL) }, ""},
		{"a write without a token", func(s *lockStory) { s.write(s.a, 0) }, checkNoToken},
		{"a stale write within a TTL", func(s *lockStory) { s.expire(); s.writeAfter(storyTTL - time.Second) }, ""},
		{"a stale write after a TTL", func(s *lockStory) { s.expire(); s.writeAfter(late) }, checkWentOn},
		{"a write long after the release, which the store accepts", func(s *lockStory) { s.tell(s.a, probe.Released, 1); s.writeAfter(late) }, checkWentOn},
		{"a pause does not count", func(s *lockStory) {
			s.a.pauses = []span{{s.now, s.now + 3*storyTTL}}
			s.expire()
			s.writeAfter(2*storyTTL + time.Second)
		}, ""},
		{"the time after a pause does", func(s *lockStory) {
			s.a.pauses = []span{{s.now, s.now + 3*storyTTL}}
			s.expire()
			s.writeAfter(2*storyTTL + late)
		}, checkWentOn},
		{"a release by force is noticed only at a renewal", func(s *lockStory) {
			s.tell(s.b, probe.Released, 1)
			s.tell(s.b, probe.Granted, 2)
			s.writeAfter(late)
		}, ""},
		{"the old token of a worker that holds the lock again", func(s *lockStory) {
			s.now += storyTTL
			s.tell(s.a, probe.Granted, 2)
			s.writeAfter(late)
		}, checkWentOn},
		{"reports of grants out of order", func(s *lockStory) {
			s.tell(s.a, probe.Granted, 3)
			s.tell(s.b, probe.Granted, 2)
			s.now += 3 * storyTTL
			s.write(s.a, 3)
		}, ""},
		{"a command that outlives its killed worker", func(s *lockStory) { s.a.to = s.now; s.expire(); s.writeAfter(late) }, ""},
		{"a token that the holder gave to another worker", func(s *lockStory) { s.expire(); s.now += late; s.write(s.b, 1) }, ""},
		{"fewer locks", func(s *lockStory) { s.locks.held = 0 }, checkFewerLocks},
		{"only brief locks", func(s *lockStory) { s.locks.lasting = 0 }, checkFewerLocks},
		{"a round that the repeated baseline excuses", func(s *lockStory) { s.locks.excused = true }, ""},
		{"more locks", func(s *lockStory) { s.locks.held = 2 }, ""},
		{"a silent worker", func(s *lockStory) { s.silent = []*worker{s.b} }, checkHangs},
	} {
		s := newLockStory(1)
		c.happens(s)
		var got Check
		for _, f := range s.verdict(Options{}).Findings {
			if f.Level == LevelFault {
				got += f.Check
			}
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestLockNotes_FencingIsTestedOnlyByATakeover(t *testing.T) {
	for name, c := range map[string]struct {
		happens func(s *lockStory)
		tested  bool
	}{
		"expiry":                        {(*lockStory).expire, true},
		"kill":                          {func(s *lockStory) { s.a.to = s.now; s.expire() }, false},
		"release":                       {func(s *lockStory) { s.tell(s.a, probe.Released, 1); s.expire() }, false},
		"release that is reported late": {func(s *lockStory) { s.tell(s.b, probe.Granted, 2); s.tell(s.a, probe.Released, 1) }, false},
	} {
		s := newLockStory(1)
		c.happens(s)
		if lines := fmt.Sprint(s.verdict(Options{}).Lines()); strings.Contains(lines, "has not tested fencing") == c.tested {
			t.Errorf("%s: %s", name, lines)
		}
	}
}

func TestFencedStore_OneTokenForEachLock(t *testing.T) {
	s := newLockStory(1)
	s.expire()
	if s.write(s.a, 1) || !s.write(s.b, 2) || s.locks.store(s.now, s.a, "other", 1) != nil {
		t.Error("only a smaller token of the same lock must be rejected")
	}
	v := s.verdict(Options{})
	if lines := fmt.Sprint(v.Lines()); v.Failed() || !strings.Contains(lines, "rejected by fencing: 1") || !strings.Contains(lines, "1 had a token that was not granted") {
		t.Error(lines)
	}
}

func TestReadStoreWrite_QueryOrBody(t *testing.T) {
	for _, c := range []struct{ method, query, body, want string }{
		{"POST", "lock=a&fencing_token=7", "data", "a 7"},
		{"PUT", "", `{"lock":"a","fencing_token":1842332616119302}`, "a 1842332616119302"},
		{"POST", "", `{"lock":"a","fencing_token":"7"}`, "a 7"},
		{"POST", "", `{"fencing_token":"undefined","lock":"a"}`, "a 0"},
		{"POST", "lock=a&fencing_token=99999999999999999999", "", "a 0"},
		{"POST", "lock=a", "", "a 0"},
		{"POST", "fencing_token=7", "", "missing lock name"},
		{"GET", "lock=a&fencing_token=7", "", "use POST"},
	} {
		lock, token, err := readStoreWrite(httptest.NewRequest(c.method, "/?"+c.query, strings.NewReader(c.body)))
		if got := fmt.Sprintln(lock, token, err); !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestHeldAt_CountsOnlyLiveLeases(t *testing.T) {
	s := newLockStory(1)
	since := s.now
	if len(s.locks.heldAt(s.now, 0)) != 1 || len(s.locks.heldAt(s.now, since)) != 0 || len(s.locks.heldAt(s.now+storyTTL, 0)) != 0 {
		t.Error("a lease must count only from a renewal, and until its expiry")
	}
	s.tell(s.a, probe.Renewed, 1)
	if len(s.locks.heldAt(s.now, since)) != 1 {
		t.Error("a renewed lease does not count")
	}
	s.a.to = s.now
	if len(s.locks.heldAt(s.now, since)) != 0 {
		t.Error("the lease of a dead worker counts")
	}
}

func TestTakenOver_WaitsForTheRivalsWrite(t *testing.T) {
	s := newLockStory(1)
	struck := s.locks.struckBy(&fault{worker: s.a, span: span{from: s.now}})
	s.now += storyTTL
	s.tell(s.b, probe.Granted, 2)
	if takenOver(struck, s.now+storyTTL, true) || takenOver(struck, s.now, false) || !takenOver(struck, s.now+storyTTL, false) {
		t.Error("a grant alone must end the fault only after a delay, and only if writes cannot be seen")
	}
	s.write(s.b, 2)
	if !takenOver(struck, s.now, true) {
		t.Error("the rival's write does not end the fault")
	}
	s.tell(s.a, probe.Released, 1)
	if takenOver(struck, s.now, true) {
		t.Error("a handover ends the fault")
	}
}

func TestWriteReport_LocksAndAFailedCheck(t *testing.T) {
	s := newLockStory(1)
	s.faults = []*fault{{name: pauseWorker, text: "worker 1 is paused", worker: s.a, span: span{s.now, s.now + storyTTL}}}
	s.expire()
	s.checkFailure, s.checkOutput = errors.New("exit status 1"), "balance < 0\n"
	v := s.verdict(Options{Check: []string{"true"}})
	v.Report = filepath.Join(t.TempDir(), "report.html")
	if err := writeReport(v, []*history{newLockStory(0).history, s.history}); err != nil {
		t.Fatal(err)
	}
	page, _ := os.ReadFile(v.Report)
	for _, want := range []string{"1 lock, 1 fault injected", "leader held by worker 2, fencing token 2", `class="w0 broken"`, "balance &lt; 0", "for 10 s: worker 1 is paused"} {
		if !strings.Contains(string(page), want) {
			t.Errorf("the page lacks %q", want)
		}
	}
	var cases []string
	for _, c := range v.Cases() {
		cases = append(cases, fmt.Sprint(c.Name, " ", c.Failure != nil && strings.Contains(c.Failure.Text, "balance < 0")))
	}
	if !slices.Equal(cases, []string{"no-token false", "went-on false", "hangs false", "fewer-locks false", "invariant true", "coverage false"}) {
		t.Error(cases)
	}
}

func TestRecord_ARunWithJobsIsUnchanged(t *testing.T) {
	h, w := newHistory(1, 1), new(worker)
	h.record(time.Second, w, probe.Report{Event: probe.LockCalled})
	if w.asked != 0 || slices.Contains(new(Options).checks(), checkInvariant) {
		t.Error("a call about a lock counts as a poll for jobs, or JUnit has a new case")
	}
}
