package run

import (
	"context"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/jepsen/nemesis"
)

// The bounds of the fault-free period between a recovery and the next fault. It lets leases expire,
// and lease time is checked in it.
const leastCalm, mostCalm = 700 * time.Millisecond, 2500 * time.Millisecond

// strike injects one fault after another, until time is up or the cluster fails to recover.
func (r *run) strike(ctx context.Context) error {
	bag := &bag{nemeses: r.nemeses, random: r.random}
	for {
		if paced, ok := r.sdks.(pacedLoad); ok {
			paced.Calm(ctx, r.faults)
		}
		calm := leastCalm + time.Duration(r.random.Int64N(int64(mostCalm-leastCalm)))
		select {
		case <-time.After(calm):
		case <-ctx.Done():
			return nil
		}
		if len(r.nemeses) == 0 {
			continue
		}
		if _, err := r.round(ctx, bag.draw()); err != nil || r.stuck {
			return err
		}
	}
}

// round injects one fault, or two concurrent ones, and waits for recovery. The end of the run
// shortens a fault, but never skips the recovery.
func (r *run) round(ctx context.Context, chosen []nemesis.Nemesis) (round Round, err error) {
	number := r.faults + 1
	r.faults++
	leader, err := r.cluster.Leader(context.WithoutCancel(ctx))
	if err != nil {
		r.stuck = true
		r.recorder.Fault(history.Fault{Name: "no leader", Number: number, Phase: history.End, Detail: err.Error()})
		return round, nil
	}
	state, err := r.source.MarshalBinary()
	if err != nil {
		return round, err
	}
	var faults []nemesis.Fault
	var names, details []string
	for _, n := range chosen {
		f := n.Draw(r.world, r.random, r.cluster.Node(leader))
		faults, names, details = append(faults, f), append(names, n.Name), append(details, f.Detail)
	}
	name, detail := strings.Join(names, "+"), strings.Join(details, "; ")
	round = Round{number, uint32(time.Since(r.loadBegan).Milliseconds()), detail, names, r.cluster.Node(leader).ID, hex.EncodeToString(state)}
	if err := addToFaults(r.Dir, round); err != nil {
		return round, err
	}
	stops := slices.ContainsFunc(faults, func(f nemesis.Fault) bool { return f.Stops })
	mark := func(phase history.Phase) {
		r.recorder.Fault(history.Fault{Name: name, Number: number, Phase: phase, Detail: detail, Stops: stops})
	}
	began := time.Since(r.began)
	mark(history.Begin)
	ended, err := r.harm(ctx, faults, mark)
	if err != nil {
		return round, fmt.Errorf("fault %d, %s: %w", number, detail, err)
	}
	if err := r.recover(context.WithoutCancel(ctx)); err != nil {
		r.stuck = true
		r.recorder.Note("fault %d: %v", number, err)
		return round, nil
	}
	r.world.Recovered()
	mark(history.Recovered)
	ok, refused, unknown := r.recorder.Counts()
	ops := fmt.Sprintf("; ops: %d ok, %d refused, %d unknown", ok, refused, unknown)
	if r.workload.SDKs {
		ops = "" // its history has reports instead
	}
	if paced, ok := r.sdks.(pacedLoad); ok {
		ops = "; " + paced.Progress()
	}
	fmt.Fprintf(r.Progress, "%6.1fs  fault %d: %s; lasted %v, recovered in %v%s\n", began.Seconds(), number, detail,
		ended.Sub(r.began.Add(began)).Round(time.Millisecond), time.Since(ended).Round(time.Millisecond), ops)
	if r.movesNodes() || r.replacesNodes() {
		if err := r.checkClients(context.WithoutCancel(ctx), number, chosen); err != nil {
			return round, err
		}
	}
	return round, r.recorder.Flush()
}

// harm starts faults, holds them and heals them. The end of the run shortens only the hold. It
// returns the time at which healing began.
func (r *run) harm(ctx context.Context, faults []nemesis.Fault, mark func(history.Phase)) (ended time.Time, err error) {
	whole := context.WithoutCancel(ctx)
	var hold time.Duration
	for _, f := range faults {
		if err := f.Begin(whole); err != nil {
			return ended, err
		}
		hold = max(hold, f.Hold)
	}
	mark(history.Held)
	timer := time.NewTimer(hold)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
	ended = time.Now()
	mark(history.End)
	for _, f := range faults {
		if f.End != nil {
			if err := f.End(whole); err != nil {
				return ended, err
			}
		}
	}
	return ended, r.heal()
}

// heal heals the cluster, and records the faults that Holdfast itself caused.
func (r *run) heal() error {
	err := r.world.Heal()
	for _, f := range r.world.Findings() {
		r.recordFinding(f)
	}
	return err
}

// recordFinding records a fault that Holdfast itself caused.
func (r *run) recordFinding(f nemesis.Finding) {
	r.faults++
	r.recorder.Fault(history.Fault{Name: f.Name, Number: r.faults, Phase: history.Begin, Detail: f.Detail})
	r.recorder.Fault(history.Fault{Name: f.Name, Number: r.faults, Phase: history.Recovered})
}

// recover waits until the cluster serves through every node. A node that exits meanwhile is
// restarted once.
func (r *run) recover(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, recoverTimeout)
	defer cancel()
	err := r.cluster.AwaitReady(ctx)
	if err == nil {
		return nil
	}
	for _, n := range r.cluster.Nodes() {
		if ended, _ := n.Exited(); ended {
			if err := r.heal(); err != nil {
				return err
			}
			return r.cluster.AwaitReady(ctx)
		}
	}
	return err
}

// bag draws nemeses without replacement, so that each is used before any is repeated.
type bag struct {
	nemeses []nemesis.Nemesis
	random  *rand.Rand
	rest    []nemesis.Nemesis
}

// draw returns the nemeses of the next round: usually one, sometimes two.
func (b *bag) draw() []nemesis.Nemesis {
	first := b.next()
	if first.Alone || b.random.IntN(4) > 0 {
		return []nemesis.Nemesis{first}
	}
	if second := b.next(); !second.Alone && second.Name != first.Name {
		return []nemesis.Nemesis{first, second}
	}
	return []nemesis.Nemesis{first}
}

func (b *bag) next() nemesis.Nemesis {
	if len(b.rest) == 0 {
		b.rest = append(b.rest, b.nemeses...)
		b.random.Shuffle(len(b.rest), func(i, j int) { b.rest[i], b.rest[j] = b.rest[j], b.rest[i] })
	}
	n := b.rest[0]
	b.rest = b.rest[1:]
	return n
}
