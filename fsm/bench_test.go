package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func BenchmarkEncodeEntry(b *testing.B) {
	benchmarkEntries(b, func(entry Entry, _ []byte) error { _, err := EncodeEntry(entry); return err })
}

func BenchmarkDecodeEntry(b *testing.B) {
	benchmarkEntries(b, func(_ Entry, data []byte) error { _, err := DecodeEntry(data); return err })
}

func benchmarkEntries(b *testing.B, run func(Entry, []byte) error) {
	entries := goldenEntries()
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		b.Run(name, func(b *testing.B) {
			data, err := EncodeEntry(entries[name])
			if err != nil {
				b.Fatal(err)
			}
			b.ReportAllocs()
			for b.Loop() {
				if err := run(entries[name], data); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// BenchmarkEncodeAppend encodes what most writes are for the log of a machine.
func BenchmarkEncodeAppend(b *testing.B) {
	m, c := NewMachine(), Command{Session: new(SessionHeader), Body: note("p", logLine, "key")}
	b.ReportAllocs()
	for b.Loop() {
		if _, err := m.Encode(c); err != nil {
			b.Fatal(err)
		}
	}
}

// spread walks over the ids of 10,000 processes.
func spread(i int) string { return rowID(i * 7919 % 10_000) }

// benchmarkApply applies entries of one command and of 64 to a state of 10,000
// processes. Decoding is part of it.
func benchmarkApply(b *testing.B, body func(i int) Body) {
	for _, batch := range []int{1, 64} {
		b.Run(fmt.Sprintf("batch-%d", batch), func(b *testing.B) {
			r := newRig(b)
			r.fill(10_000, nil)
			var entries [][]byte
			for i := range 100 {
				commands := make([]Command, batch)
				for j := range commands {
					commands[j].Body = body(i*batch + j)
				}
				data, err := EncodeEntry(Entry{Term: 1, StampMs: r.stamp, Commands: commands})
				if err != nil {
					b.Fatal(err)
				}
				entries = append(entries, data)
			}
			b.ReportAllocs()
			i := 0
			for b.Loop() {
				r.index++
				if _, err := r.m.Apply(r.index, 1, entries[i%len(entries)]); err != nil {
					b.Fatal(err)
				}
				i++
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(i*batch), "ns/command")
		})
	}
}

const logLine = `{"line":"some output of a process"}`

func BenchmarkApplyClaim(b *testing.B) {
	benchmarkApply(b, func(i int) Body { return claim(spread(i), 30_000, "token") })
}

func BenchmarkApplyAppend(b *testing.B) {
	benchmarkApply(b, func(i int) Body { return note(spread(i), logLine, "") })
}

func BenchmarkApplyAppendWake(b *testing.B) {
	benchmarkApply(b, func(i int) Body { return waking(spread(i), logLine, "") })
}

func BenchmarkApplyGrant(b *testing.B) {
	benchmarkApply(b, func(i int) Body { return grantTo(scope(fmt.Sprintf("session-%d", i%1000), ""), spread(i), "label") })
}

// BenchmarkDeleteSession deletes the largest session that there can be.
func BenchmarkDeleteSession(b *testing.B) {
	r := newRig(b)
	s, target := r.m.state, scope("s", "")
	r.fill(registry.MaxGrantsPerSession, nil)
	for b.Loop() {
		b.StopTimer()
		for i := range registry.MaxGrantsPerSession {
			s.grants.put(&grant{Scope: target, ProcessID: rowID(i)})
			old, _ := s.processes.Get(rowID(i))
			p := *old
			p.details = &details{wakeTarget: &target}
			s.put(old, &p)
		}
		b.StartTimer()
		if result := s.apply(Command{Body: &DeleteSessionProcessState{SessionID: "s"}}); result.DeletedSession.RevokedHandleCount != registry.MaxGrantsPerSession {
			b.Fatal(result.DeletedSession.RevokedHandleCount)
		}
	}
}

// BenchmarkPruneStep takes the largest step, of a thousand processes with 19
// events and a grant each, out of 100,000.
func BenchmarkPruneStep(b *testing.B) {
	var r *rig
	left := 0
	for b.Loop() {
		if left == 0 {
			b.StopTimer()
			r = newRig(b)
			r.tick(1 << 20)
			r.fillEnded(100_000, func(int) int { return 19 })
			for i := range 100_000 {
				r.m.state.grants.put(&grant{Scope: scope(fmt.Sprintf("s%d", i%100), ""), ProcessID: rowID(i)})
			}
			r.m.Snapshot() // the tables are shared, as they are for a while after one
			left = 100
			b.StartTimer()
		}
		left--
		if step := r.m.state.apply(Command{Body: &PruneTerminalProcesses{CutoffMs: ^uint64(0)}}).Pruned; step.Processes != maxPrunedProcesses {
			b.Fatal(step)
		}
	}
}

func snapshotOf100k(b *testing.B) *rig {
	r := newRig(b)
	e := registry.ProcessEvent{EventType: "note", Payload: registry.JSON(logLine)}
	r.fill(100_000, func(i int, p *process) {
		p.log(e, e, e)
		for j, e := range p.events {
			e.PayloadHash = hashOf(i, j)
		}
	})
	return r
}

func BenchmarkSnapshotWrite100kRows(b *testing.B) {
	r := snapshotOf100k(b)
	for b.Loop() {
		if err := r.m.Snapshot().Write(io.Discard); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkSnapshotRestore100kRows(b *testing.B) {
	file := write(b, snapshotOf100k(b).m.Snapshot())
	for b.Loop() {
		if err := NewMachine().Restore(bytes.NewReader(file)); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkSnapshotFreeze100kRows(b *testing.B) {
	r := snapshotOf100k(b)
	for b.Loop() {
		r.m.Snapshot()
	}
}

// BenchmarkSnapshotRestoreJobs restores waiting jobs with 300 bytes of input.
func BenchmarkSnapshotRestoreJobs(b *testing.B) {
	r := newRig(b)
	r.fill(300_000, func(i int, p *process) {
		p.registrationHash, p.texts = hashOf(i), []registry.JSON{fmt.Appendf(nil, `"%298d"`, i)}
	})
	file := write(b, r.m.Snapshot())
	r.m = nil
	b.ReportAllocs()
	for b.Loop() {
		if err := errors.Join(VerifySnapshot(bytes.NewReader(file)), NewMachine().RestoreWith(bytes.NewReader(file), new(sync.WaitGroup))); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkApplyDispatch leases and releases a job, while a worker holds 1,000 others.
func BenchmarkApplyDispatch(b *testing.B) {
	local := registry.LeaseOwnerLiveness{
		Kind: registry.LivenessLocalProcess, HostID: strings.Repeat("h", 67), BootID: strings.Repeat("b", 36), PID: 7, ProcessStart: "100",
	}
	for _, liveness := range []registry.LeaseOwnerLiveness{{Kind: registry.LivenessOpaque}, local} {
		b.Run(liveness.Kind.String(), func(b *testing.B) {
			r := newLimitRig(b)
			r.fillCustomers(10_000, 1)
			claim := claimFor(1)
			claim.Owner.Liveness, claim.TTLMs = liveness, 3_600_000
			for range 1000 {
				r.applyAlone(claim)
			}
			b.ReportAllocs()
			for b.Loop() {
				r.applyAlone(release(r.applyAlone(claim).Claims[0].Process.id, "t"))
			}
		})
	}
}
