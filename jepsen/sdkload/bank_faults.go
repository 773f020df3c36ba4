package sdkload

import (
	"context"
	"syscall"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
)

// victim is a teller or a relay. Its faults alternate between pauses and kills.
type victim struct {
	*Bank
	name, role string
	// lease is the TTL of its leases, which a pause outlasts.
	lease time.Duration
	// pauses says whether the next fault is a pause, and faults counts those so far.
	pauses bool
	faults int
}

// harm injects faults into a process until it is killed, or load is done.
func (v *victim) harm(load context.Context, p *process) syscall.Signal {
	for {
		v.Calm(load, v.faults)
		release, ok := v.trap(load, p)
		if !ok {
			return syscall.SIGTERM
		}
		// What the process has sent takes effect, but it does not see the response.
		p.signal(localcluster.PauseSignal)
		resume := time.Now().Add(v.lease + v.between(500*time.Millisecond, 2*time.Second))
		if v.role == anyRelay {
			v.forgetJobs(load) // while the trap holds up its successor too
		}
		release()
		pause := v.pauses
		v.pauses, v.faults = !pause, v.faults+1
		if !pause {
			v.noteFault(v.name, v.role, killed)
			_ = p.end(syscall.SIGKILL) // supervise gets the same error
			return syscall.SIGKILL
		}
		v.noteFault(v.name, v.role, paused)
		p.pause(context.WithoutCancel(load), time.Until(resume))
	}
}

// Calm waits before the next fault of one target, which has had that many, or until load is done. It
// counts transfers instead of time, so that faults do not starve a slow machine. The count grows, so
// that a short run has every kind of fault, and a long one ends.
func (b *Bank) Calm(load context.Context, faults int) {
	mean := min(60*(1+faults)*(1+faults), 3000)
	transfers := mean/2 + b.draw(mean)
	b.mu.Lock()
	until := b.credited + transfers
	b.mu.Unlock()
	b.await(load, func() bool { return b.credited >= until })
}

func (b *Bank) noteFault(name, role, event string) {
	b.Recorder.Note("%s%s", name, event)
	b.update(func() {
		b.seen.Faults++
		delete(b.goals, role+event)
		delete(b.goals, name+trapped)
	})
}

// trap returns when the process waits in the trigger trap of bank.sql. It returns false if the
// process has exited or load is done.
func (v *victim) trap(load context.Context, p *process) (release func(), ok bool) {
	for retry.Sleep(load, pollInterval) && !p.hasExited() {
		tx, err := v.database.pool.BeginTx(load, nil)
		if err != nil {
			continue // PostgreSQL is down
		}
		release = func() { _ = tx.Rollback() }
		_, err = tx.ExecContext(load, trapQuery, v.name)
		for err == nil && !p.hasExited() && retry.Sleep(load, pollInterval) {
			err = tx.QueryRowContext(load, trappedQuery, v.name).Scan(&ok)
			if ok {
				return release, true
			}
		}
		release()
	}
	return nil, false
}

const trapQuery = `SELECT pg_advisory_xact_lock(2, hashtext($1)), set_config('idle_in_transaction_session_timeout', '0', true)`

const trappedQuery = `
SELECT count(*) > 0 FROM pg_locks
WHERE locktype = 'advisory' AND classid = 2 AND objid = hashtext($1)::oid AND objsubid = 2 AND NOT granted`

// harmDatabase alternately kills and pauses PostgreSQL, until load is done.
func (b *Bank) harmDatabase(load context.Context) error {
	for faults := 0; ; faults++ {
		b.Calm(load, faults)
		if load.Err() != nil {
			return nil
		}
		if faults%2 == 0 {
			b.noteFault(server, server, killed)
			if err := b.database.crash(load); err != nil {
				return err
			}
			continue
		}
		resume := b.database.Pause()
		b.noteFault(server, server, paused)
		time.Sleep(b.between(leaseTTL, 2*leaseTTL))
		resume()
	}
}
