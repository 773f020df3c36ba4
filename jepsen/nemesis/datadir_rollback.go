package nemesis

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// exitGivenUp is the exit code of a node whose data directory must not be used again.
const exitGivenUp = 5

// refusalTimeout bounds how long a node may run with a rolled-back data directory. It must exit
// before it participates, but its peers need time to start too.
const refusalTimeout = 15 * time.Second

// startsOfCopy is how often the node is started from the copy, as a supervisor would retry.
const startsOfCopy = 2

// rollback is the state of a fault that rolls back a node's data directory.
type rollback struct {
	*World
	node   *localcluster.Node
	others []*localcluster.Node
	// dir holds the copy.
	dir string
	// goesOn is how long clients write before the next step.
	goesOn time.Duration
}

// drawRollback copies a node's data directory, and restores the copy once a member has recorded
// that the node's log is longer. A fresher copy cannot be detected.
func drawRollback(w *World, random *rand.Rand, leader *localcluster.Node) Fault {
	stays, nodes := w.mayLeave()
	random.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	if at := slices.Index(nodes, leader); at > 0 && random.IntN(2) == 0 {
		nodes[0], nodes[at] = nodes[at], nodes[0]
	}
	o := &rollback{
		World: w, node: nodes[0], others: append([]*localcluster.Node{stays}, nodes[1:]...),
		goesOn: between(random, 500*time.Millisecond, 1500*time.Millisecond),
	}
	take, taken := o.copyStopped, "stopped"
	if random.IntN(2) == 0 {
		take, taken = o.copyRunning, "running"
	}
	comeBack, how := o.comeBackBehind, "while only lagging nodes are running"
	switch random.IntN(5) {
	case 0:
		comeBack, how = o.comeBack, "while all other nodes are running"
	case 1:
		comeBack, how = o.comeBackAfterChange, "after "+nameOf(o.others[1], leader)+" was replaced"
	case 2:
		comeBack, how = o.comeBackBeside, "on another address while the original is running"
	}
	return Fault{
		Detail: fmt.Sprintf("the data directory of %s, copied while it was %s, is restored %s", nameOf(o.node, leader), taken, how),
		Begin: func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, 4*operatorTimeout)
			defer cancel()
			var err error
			if o.dir, err = os.MkdirTemp(w.Dir, o.node.ID+"-copy-"); err != nil {
				return err
			}
			if err := take(ctx); err != nil {
				return fmt.Errorf("copy the data directory of %s: %w", o.node.ID, err)
			}
			pass(ctx, o.goesOn)
			return comeBack(ctx)
		},
	}
}

func (o *rollback) copy() error { return os.CopyFS(o.dir, os.DirFS(o.node.DataDir)) }

func (o *rollback) copyStopped(ctx context.Context) error {
	if err := o.node.Stop(); err != nil {
		return err
	}
	return errors.Join(o.copy(), o.node.Start(), o.node.AwaitReady(ctx))
}

// copyRunning takes a point-in-time copy of all files, like a virtual machine snapshot.
func (o *rollback) copyRunning(context.Context) error {
	return errors.Join(o.node.Pause(), o.copy(), o.node.Resume())
}

// comeBack starts the node from the copy, and then replaces the node.
func (o *rollback) comeBack(ctx context.Context) error {
	if err := o.awaitRecord(ctx, o.others[0]); err != nil {
		return err
	}
	if err := o.node.Kill(); err != nil {
		return err
	}
	if err := o.mustEnd(ctx, o.node); err != nil {
		return err
	}
	return o.replace(ctx, o.node)
}

// comeBackAfterChange is like comeBack, but the copy lists a member that has been removed.
func (o *rollback) comeBackAfterChange(ctx context.Context) error {
	if err := o.replace(ctx, o.others[1]); err != nil {
		return err
	}
	return o.comeBack(ctx)
}

// comeBackBehind is like comeBack, but the copy would complete a quorum that lacks the latest
// writes.
func (o *rollback) comeBackBehind(ctx context.Context) error {
	half := (len(o.others) + 1) / 2
	behind, ahead := o.others[:half], o.others[half:]
	if err := o.awaitRecord(ctx, behind[0]); err != nil {
		return err
	}
	if err := each(ctx, behind, 0, (*localcluster.Node).Kill); err != nil {
		return err
	}
	pass(ctx, o.goesOn)
	if err := each(ctx, append([]*localcluster.Node{o.node}, ahead...), 0, (*localcluster.Node).Kill); err != nil {
		return err
	}
	for _, n := range behind {
		if err := n.Start(); err != nil {
			return err
		}
	}
	if err := o.mustEnd(ctx, o.node); err != nil {
		return err
	}
	for _, n := range ahead {
		if err := n.Start(); err != nil {
			return err
		}
	}
	for _, n := range o.others {
		if err := n.AwaitReady(ctx); err != nil {
			return err
		}
	}
	return o.replace(ctx, o.node)
}

// comeBackBeside starts the copy while the original node keeps running.
func (o *rollback) comeBackBeside(ctx context.Context) error {
	if err := o.awaitRecord(ctx, o.others[0]); err != nil {
		return err
	}
	twin, err := o.node.Twin()
	if err != nil {
		return err
	}
	return o.mustEnd(ctx, twin)
}

func (w *World) replace(ctx context.Context, n *localcluster.Node) error {
	if err := w.remove(ctx, n); err != nil {
		return err
	}
	return w.joinOne(ctx)
}

// mustEnd starts a stopped node from the copy, and records a finding unless the node exits with
// exitGivenUp.
func (o *rollback) mustEnd(ctx context.Context, n *localcluster.Node) error {
	n.DataDir = o.dir
	for range startsOfCopy {
		if err := n.Start(); err != nil {
			return err
		}
		limited, cancel := context.WithTimeout(ctx, refusalTimeout)
		code, err := n.AwaitExit(limited)
		cancel()
		if err != nil {
			o.found(history.OldCopy, "%s kept running with a rolled-back data directory; see %s", n.ID, n.LogPath())
			return n.Kill()
		}
		if code != exitGivenUp {
			o.found(history.NodeExit, "%s had a rolled-back data directory and exited with code %d instead of %d; see %s", n.ID, code, exitGivenUp, n.LogPath())
		}
	}
	return nil
}

// awaitRecord waits until witness has recorded that the node stored a log entry that the copy
// lacks. VerifyState appends such an entry even if clients have stopped writing.
func (o *rollback) awaitRecord(ctx context.Context, witness *localcluster.Node) error {
	var written, recorded uint64
	for recorded < max(1, written) {
		var err error
		if written == 0 {
			var report registry.StateReport
			report, err = o.Admin.VerifyState(ctx)
			written = report.Index
		} else {
			recorded, err = o.recorded(ctx, witness)
		}
		if ctx.Err() != nil || mayFail(err) != nil {
			return fmt.Errorf("%s has recorded log entry %d of %s, not %d: %w", witness.ID, recorded, o.node.ID, written, errors.Join(err, ctx.Err()))
		}
		pass(ctx, 100*time.Millisecond)
	}
	return nil
}

// recorded returns the node's last log index, according to a backup taken from witness.
func (o *rollback) recorded(ctx context.Context, witness *localcluster.Node) (index uint64, err error) {
	admin, err := o.Dial(witness.Bind)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, admin.Close()) }()
	var backup bytes.Buffer
	if err := admin.SaveBackup(ctx, func(part registry.BackupPart) error {
		backup.Write(part.Data)
		return nil
	}); err != nil {
		return 0, err
	}
	state := fsm.NewMachine()
	if err := state.Restore(&backup); err != nil {
		return 0, err
	}
	state.Read(func(v fsm.View) {
		log, _ := v.MemberLog(o.node.ID)
		index = log.Index
	})
	return index, nil
}
