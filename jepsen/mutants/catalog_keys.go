package mutants

import (
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/check"
	"github.com/holdfast-registry/holdfast/jepsen/variant"
)

// ofKeys returns the mutants of rates, reservations and the keys of jobs. Spec A31 and A35.
func ofKeys() []Mutant {
	const (
		usage, index, merge, serial = "fsm/concurrency_limit_usage.go", "fsm/key_index.go", "fsm/key_merge.go", "fsm/key_serial.go"

		unfinished = `(!p.ended() || p.leased())`
		untouched  = `&& p.untouched()`
	)
	mutant := func(name, breaks, file, old, new string, broken ...check.Sentence) Mutant {
		return Mutant{Name: name, Breaks: breaks, Edits: []variant.Edit{{File: file, Old: old, New: new}}, Run: Run{"jobs", "none", 6 * time.Second, broken}}
	}
	// The workload takes snapshots of its own. A restored node often diverges while it replays its
	// log, before a client can see that.
	restored := func(m Mutant) Mutant {
		m.Run = Run{"jobs", "restart", 30 * time.Second, append(m.Run.Broken, check.ReplicasAgree)}
		return m
	}
	return []Mutant{
		mutant("rate_off", "a rate limit allows one start too many",
			"fsm/permit_capacity.go", `addClamped(limit.Starts, 0,`, `addClamped(limit.Starts, 1,`, check.RatesHold),
		restored(mutant("rate_snapshot", "snapshots omit the windows of rate limits",
			"fsm/snapshot.go", `f.write(frameWindow, &row)`, `true`, check.RatesHold)),
		mutant("reserve_all", "a reservation holds every slot of a key",
			usage, `if room == 1 {`, `if room > 0 {`, check.RoomIsUsed, check.TurnsAreTaken),
		mutant("reserve_early", "a job that was overtaken under one key gets a reservation",
			"fsm/starvation.go", `crossed == 2`, `crossed >= 0`, check.RoomIsUsed, check.TurnsAreTaken),
		mutant("serial_failure", "a serial key is passed on after a failed attempt",
			serial, unfinished, `(!p.ended() && p.runs().Failures == 0 || p.leased())`, check.SerialRunsInOrder),
		mutant("serial_wait", "a serial key is passed on while its job waits",
			serial, unfinished, `(!p.ended() && (!p.waits() || p.failing()) || p.leased())`, check.SerialRunsInOrder),
		restored(mutant("serial_snapshot", "snapshots omit that a job waits for its serial key",
			"fsm/process_row.go", `= p.queuedBehind,`, `= false,`, check.SerialRunsInOrder)),
		mutant("unique_leased", "a unique key is freed at the first lease",
			index, `k.staysUnique() || `, ``, check.UniqueIsAlone),
		mutant("unique_finished", "a finished job keeps its unique key",
			index, `!p.ended() && (k.staysUnique() || `, `(k.staysUnique() || !p.ended() && `, check.UniqueIsAlone),
		mutant("started_kept", "a key that is unique until started is kept during the run",
			index, untouched, `&& (p.untouched() || k.unique != nil)`, check.NoSubmissionIsLost),
		mutant("debounce_leased", "a submission is debounced into a leased job",
			index, untouched, `&& (p.untouched() || k.debounce != nil && p.leased())`, check.NoSubmissionIsLost, check.RunsGetTheirInput),
		mutant("debounce_stale", "a debounced job keeps its first input",
			merge, `= r.Input, large,`, `= stored.Input, large,`, check.RunsGetTheirInput),
		mutant("merge_forgotten", "the ID of a merged submission is not remembered",
			merge, `s.merges.byID.Get(r.ID); ok`, `s.merges.byID.Get(r.ID); ok && false`, check.RepeatsChangeNothing),
		restored(mutant("merge_snapshot", "snapshots omit the IDs of merged submissions",
			"fsm/snapshot.go", `f.write(frameMerge, row)`, `true`, check.RepeatsChangeNothing)),
	}
}
