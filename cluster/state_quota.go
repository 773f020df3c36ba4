package cluster

import (
	"time"

	"github.com/holdfast-registry/holdfast/cluster/internal/health"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// smallCommand is the size in bytes of the largest command accepted once the state is at 1.5 times
// its quota. Calls that keep a process running or finish it are smaller unless they carry a large
// output, and many large outputs could exhaust memory.
const smallCommand = 1 << 10

// checkQuota rejects a command that would grow a state which has reached its quota. Commands that
// finish or delete processes, or keep them running, are allowed. The check runs on the leader
// before the command is proposed, because nodes may have different quotas.
func (n *Node) checkQuota(c *fsm.Command, bytes int) error {
	if c.Body.Kind() == fsm.KindPruneProcesses { // it can be large, and only deletes
		return nil
	}
	quota, size, grows := n.config.Limits.StateBytes, uint64(0), false
	n.replica.machine.Read(func(v fsm.View) {
		size = v.Bytes()
		grows = size >= quota && (v.Grows(c) || bytes > smallCommand && size >= quota/2*3)
	})
	if !grows {
		return nil
	}
	return registry.Errorf(registry.CodeQuotaExceeded, registry.Fields{Field: "state", Limit: &quota, Value: &size},
		"the state uses about %d MiB of memory and its quota is %d MiB: nothing was changed; prune finished processes, or give the nodes more memory and a larger --state-quota",
		size>>20, quota>>20)
}

func (n *Node) stateBytes() (bytes uint64) {
	n.replica.machine.Read(func(v fsm.View) { bytes = v.Bytes() })
	return bytes
}

// watchQuota raises an alarm on the leader when the state approaches its quota.
func (n *Node) watchQuota() {
	ticker := time.NewTicker(n.config.Limits.LagInterval)
	defer ticker.Stop()
	var told time.Time
	for {
		select {
		case <-n.closing:
			return
		case <-ticker.C:
		}
		size, quota := n.stateBytes(), n.config.Limits.StateBytes
		n.growth.Record(time.Now(), size)
		if n.leadership.Load() == nil || size/health.QuotaAlarmPercent < quota/100 {
			told = time.Time{}
			continue
		}
		if time.Since(told) > health.AlarmRepeat {
			told = time.Now()
			n.alarm(watchdogQuota, "state is close to its quota, at which new processes are rejected: prune finished processes, or give the nodes more memory and a larger --state-quota",
				"state_bytes", size, "quota_bytes", quota)
		}
	}
}
