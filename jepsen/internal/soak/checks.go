package soak

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/locks"
	"github.com/holdfast-registry/holdfast/registry"
)

const lockID = "fencing-check"

// workerLockPrefix begins the names of the workers' temporary locks, which outlast their jobs by 10 s.
const workerLockPrefix = "locks/"

// checkNodes finds the nodes that have exited by themselves. It must not run during a kill.
func (s *soak) checkNodes() error {
	return forEach(s.cluster.Nodes(), func(node *localcluster.Node) error {
		if exited, how := node.Exited(); exited {
			return violation("%s exited unexpectedly (%v); see %s", node.ID, how, node.LogPath())
		}
		return nil
	})
}

// awaitJobs finds the jobs that are lost or stuck.
func (s *soak) awaitJobs(ctx context.Context) error {
	return s.insist(ctx, "finish and archive all workflows", func(context.Context) error {
		s.audit(ctx)
		return s.ledger.missing()
	})
}

// awaitIdle finds what has left no row yet, such as a repeated workflow that waits for its signals.
func (s *soak) awaitIdle(ctx context.Context) error {
	defer s.audit(ctx)
	return s.insist(ctx, "empty the outbox, the queue and the archive's backlog", func(ctx context.Context) error {
		var rows int
		if err := s.database.QueryRowContext(ctx, "SELECT count(*) FROM holdfast_outbox").Scan(&rows); err != nil {
			return err
		}
		running, err := registry.Collect(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
			return s.admin.ListProcesses(ctx, registry.ProcessListFilter{Status: registry.StatusRunning}, page)
		})
		if err != nil {
			return err
		}
		for _, job := range running {
			if job.ID != lockID && !strings.HasPrefix(job.ID, workerLockPrefix) {
				return fmt.Errorf("job %s is unfinished", job.ID)
			}
		}
		archive, err := s.admin.GetArchive(ctx)
		if backlog := archive.Last - archive.Cursor.Position; rows > 0 || backlog > 0 {
			return fmt.Errorf("the outbox has %d rows, and the backlog %d jobs", rows, backlog)
		}
		return err
	})
}

func (s *soak) checkFencing(ctx context.Context) error {
	return s.insist(ctx, "take over an expired lease", func(ctx context.Context) error {
		fence, err := supersede(ctx, s.admin, s.fence)
		if err == nil {
			s.fence = fence
		}
		return err
	})
}

// supersede claims a lease as a new owner, and checks G2 and G3 against the previous fence, if any.
func supersede(ctx context.Context, cluster registry.Registry, previous *registry.Fence) (*registry.Fence, error) {
	owner := registry.LeaseOwnerIdentity{OwnerID: "soak", IncarnationID: "first"}
	if previous != nil {
		owner.IncarnationID = fmt.Sprint("after-", previous.FencingToken)
	} else if err := locks.Register(ctx, cluster, lockID, ""); err != nil {
		return nil, err
	}
	const ttlMs = 100
	claim, err := cluster.ClaimProcessLease(ctx, lockID, owner, ttlMs)
	if err != nil {
		return nil, err
	}
	if claim.Acquired == nil {
		return nil, errors.New("the previous lease has not expired")
	}
	fence := claim.Acquired.Fence()
	if previous == nil {
		return fence, nil
	}
	if fence.FencingToken <= previous.FencingToken {
		return nil, violation("fencing token %d was issued after %d", fence.FencingToken, previous.FencingToken)
	}
	_, err = cluster.CompleteProcess(ctx, lockID, registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}, previous)
	if err == nil {
		return nil, violation("a write with the superseded fencing token %d was accepted", previous.FencingToken)
	}
	if !errors.Is(err, registry.ErrFenced) {
		return nil, err
	}
	return fence, nil
}

func (s *soak) checkStoredState(ctx context.Context) error {
	err := s.insist(ctx, "compare the replicas", func(ctx context.Context) error {
		report, err := s.admin.VerifyState(ctx)
		if err != nil {
			return err
		}
		return compareReplicas(report)
	})
	if err != nil {
		return err
	}
	return s.checkBackup(ctx)
}

// compareReplicas checks G11. A member without a hash may only be slow, which is no violation.
func compareReplicas(report registry.StateReport) error {
	for _, member := range report.Members {
		if member.Hash == "" {
			return fmt.Errorf("%s has sent no hash: %s", member.ID, member.Error)
		}
		if member.Hash != report.Members[0].Hash {
			return violation("the replicas differ at index %d: %+v", report.Index, report.Members)
		}
	}
	return nil
}

func (s *soak) checkBackup(ctx context.Context) error {
	file := filepath.Join(s.Dir, "backup.hfs")
	restored := filepath.Join(s.Dir, "restored")
	// `backup save` would reject a corrupt backup with an error that insist retries.
	err := s.insist(ctx, "save a backup", func(ctx context.Context) error {
		out, err := os.OpenFile(file, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
		if err != nil {
			return err
		}
		err = s.admin.SaveBackup(ctx, func(part registry.BackupPart) error {
			_, err := out.Write(part.Data)
			return err
		})
		return errors.Join(err, out.Close())
	})
	if err != nil {
		return err
	}
	output, err := s.runOffline(ctx, "backup", "inspect", file, "--output", "json")
	if err != nil {
		return err
	}
	var backup struct {
		FencingToken uint64 `json:"fencing_token"`
	}
	if err := json.Unmarshal(output, &backup); err != nil {
		return err
	}
	if backup.FencingToken < s.fence.FencingToken {
		return violation("%s ends at fencing token %d, but %d was issued before it", file, backup.FencingToken, s.fence.FencingToken)
	}
	node := s.cluster.Node(measuredNode)
	if _, err := s.runOffline(ctx, "recover", "--from-backup", file, "--data-dir", restored, "--peers", node.ID+"="+node.Addr, "--yes"); err != nil {
		return err
	}
	s.result.Backups++
	return os.RemoveAll(restored)
}

// runOffline runs a holdfast command that needs no cluster, and which therefore must succeed.
func (s *soak) runOffline(ctx context.Context, args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, hangTimeout)
	defer cancel()
	command := exec.CommandContext(ctx, s.binary, args...)
	command.Env = []string{}
	// Ctrl-C must not reach the command, whose failure would look like a violation.
	command.SysProcAttr = ownProcessGroup()
	output, err := command.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return nil, violation("holdfast %s: %v: %s", strings.Join(args, " "), exit, exit.Stderr)
	}
	return output, err
}
