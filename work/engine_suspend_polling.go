package work

import (
	"context"
	"fmt"
	"math/bits"
	"regexp"
	"runtime/pprof"
	"strings"
	"time"
)

// A branch that polls wakes its job again and again, and each replay starts the code of a slower branch anew.
// This file keeps the job in the worker until that branch has had the time to make its call. Spec 9.14.

// firstPatientAttempt spares the jobs that wait only a few times.
const firstPatientAttempt = 16

// patient reports whether the attempt delays its suspension. Such attempts get rarer as they get longer, so
// the cost per attempt is constant. They go by a number that all workers share.
func (r *plainRun) patient() bool {
	return r.Number >= firstPatientAttempt && bits.OnesCount64(r.Number) == 1
}

// labelBranches gives the handler's goroutine a profiler label, which those that it starts inherit.
func (p *pass) labelBranches(ctx context.Context) context.Context {
	ctx = pprof.WithLabels(ctx, pprof.Labels("holdfast.pass", fmt.Sprintf("%p", p)))
	pprof.SetGoroutineLabels(ctx)
	return ctx
}

// idleFrame is on the stack of a goroutine that waits in a call, waits for other goroutines, or serves a connection.
var idleFrame = regexp.MustCompile(`/work\.(\(\*call\)\.block|\(\*(pass|handlerRun)\)\.\w+|Map\[\.\.\.\])\+|Group\)\.(Wait|Go)\+|\.(read|write)Loop\+`)

// hasBusyBranch guesses whether a goroutine is on its way to a call. A wrong guess only costs time.
func (p *pass) hasBusyBranch() bool {
	var profile strings.Builder
	_ = pprof.Lookup("goroutine").WriteTo(&profile, 1) // a Builder does not fail
	label := fmt.Sprintf(`"%p"`, p)
	for stack := range strings.SplitSeq(profile.String(), "\n\n") {
		if strings.Contains(stack, label) && !idleFrame.MatchString(stack) {
			return true
		}
	}
	return false
}

// polls reports whether a timer would wake the job before its suspension is confirmed, or ends by itself.
func (p *pass) polls() bool {
	for w := range p.waits {
		if w.UntilMs > 0 && p.run.Journal.Until(w.UntilMs) <= fallbackWakeDelay {
			return true
		}
	}
	return false
}

// patienceLeft is called when the job could be suspended, and returns how much longer it stays. The time
// counts from the first such moment, so that a poll does not extend it.
func (p *pass) patienceLeft() time.Duration {
	r := p.run
	if !p.hasNamedCalls || !r.patient() || r.Process.FirstStarted == nil || r.Slots.Ctx.Err() != nil {
		return 0
	}
	if p.staysUntil.IsZero() {
		perAttempt := quietTime // for a goroutine without the label, such as that of a pool
		if p.hasBusyBranch() {
			perAttempt = concurrentQuietTime
		}
		// The job's children may need the slot, so a fast job must not stay long.
		now := r.Journal.NowMs()
		age := durationOf(now - min(now, r.Process.FirstStarted.StartedAtMs))
		// The steps after the last poll need as much of the attempt timeout as those before the first.
		spare := r.LongestWait(0) - time.Since(p.root.began)
		p.staysUntil = time.Now().Add(min(time.Duration(r.Number)*perAttempt, age/4, spare))
		p.margins = make(map[time.Time]time.Duration)
	}
	left := time.Until(p.staysUntil)
	for w := range p.waits {
		if deadline, has := w.ctx.Deadline(); has { // it would not have limited the suspension
			p.margins[deadline] = max(p.margins[deadline], time.Until(deadline)/2)
			left = min(left, time.Until(deadline)-p.margins[deadline])
		}
	}
	return left
}
