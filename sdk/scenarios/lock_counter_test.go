//go:build linux && slow

package scenarios

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
)

// leaseHold is the name of the contender that is not a language.
const leaseHold = "lease-hold"

// TestLockedCounter lets all languages and "lease hold" increment one counter under one lock. Each
// fault strikes between a holder's read and its write, where it could lose an update.
func TestLockedCounter(t *testing.T) {
	t.Parallel()
	c := startContest(t)
	c.awaitIncrements("the start")
	for _, name := range c.names {
		c.killHolder(name)
		c.awaitIncrements("the kill of " + name)
		c.pauseHolder(name)
		c.awaitIncrements("the pause of " + name)
	}
	c.killLeader()
	c.awaitIncrements("the failover")
	c.store.checkExact()
}

// contest has one contender of each name.
type contest struct {
	*deployment
	store      *counterStore
	names      []string
	contenders map[string]*clientProcess
}

func startContest(t *testing.T) *contest {
	c := &contest{
		deployment: newDeployment(t, localcluster.Options{}),
		store:      startCounterStore(t),
		names:      append(languageNames(), leaseHold),
		contenders: make(map[string]*clientProcess),
	}
	var httpAddrs []string
	for _, n := range c.cluster.Nodes() {
		httpAddrs = append(httpAddrs, n.HTTPAddr)
	}
	c.useAddresses(c.cluster.Addrs(), httpAddrs)
	for _, name := range c.names {
		c.startContender(name)
	}
	return c
}

func (c *contest) startContender(name string) {
	url := c.store.url + "/" + name
	if name != leaseHold {
		c.contenders[name] = c.startCaller(name, "count", url)
		return
	}
	c.contenders[name] = c.startProcess([]string{
		c.binary, "lease", "hold", counterLock, "--temporary", "--wait", "--ttl", counterTTL.String(),
		"--timeout", nodetest.Patience.String(), "--", os.Args[0], url,
	}, "SCENARIO_CALL=increment")
}

// await waits for a condition. Meanwhile it restarts "lease hold", which exits after each increment.
func (c *contest) await(what string, met func(counterState) bool) {
	c.t.Helper()
	nodetest.Eventually(c.t, what, func() error {
		state := c.store.state()
		if met(state) {
			return nil
		}
		for name, p := range c.contenders {
			if !p.hasExited() {
				continue
			}
			if name != leaseHold || p.exitErr != nil && !exitedForLoss(p) {
				c.t.Fatalf("%s has exited: %v", name, p.exitErr)
			}
			c.startContender(name)
		}
		return fmt.Errorf("the store has %+v", state)
	})
}

func exitedForLoss(p *clientProcess) bool {
	var exit *exec.ExitError
	return p.hasExited() && errors.As(p.exitErr, &exit) && exit.ExitCode() == cmdline.ExitLost
}

// awaitIncrements waits for two increments of each contender, because the first may have begun earlier.
func (c *contest) awaitIncrements(event string) {
	c.t.Helper()
	before := c.store.state()
	c.await("every contender has held the lock after "+event, func(now counterState) bool {
		return !slices.ContainsFunc(c.names, func(name string) bool { return now.accepted[name] < before.accepted[name]+2 })
	})
}

// stopAfterRead returns once the contender holds the lock and has read the counter. The contender
// gets the value when respond is called.
func (c *contest) stopAfterRead(name string) (respond func()) {
	c.t.Helper()
	respond = c.store.delayRead(name)
	c.await(name+" has read the counter", func(now counterState) bool { return now.toDelay == "" })
	return respond
}

func (c *contest) killHolder(name string) {
	c.stopAfterRead(name)
	c.contenders[name].kill()
	c.startContender(name)
}

// pauseHolder pauses a holder until a rival has written. The holder's own write must then be
// rejected, and the holder must learn of its loss.
func (c *contest) pauseHolder(name string) {
	respond := c.stopAfterRead(name)
	p := c.contenders[name]
	before := c.store.state()
	losses := len(p.reported())
	check(c.t, p.process.Signal(syscall.SIGSTOP))
	c.await("a rival has superseded "+name, func(now counterState) bool { return !maps.Equal(now.accepted, before.accepted) })
	respond()

	rejected := func(now counterState) bool { return now.rejected[name] > before.rejected[name] }
	if name == leaseHold {
		// Its command is not paused, and would be killed before the write if "lease hold" resumed now.
		c.await("the late write of the command is rejected", rejected)
	}
	check(c.t, p.process.Signal(syscall.SIGCONT))
	c.await("the late write of "+name+" is rejected", rejected)
	c.await(name+" reports its loss", func(counterState) bool { return len(p.reported()) > losses || exitedForLoss(p) })
}

// killLeader kills the leader while one contender holds the lock and the others wait for it.
func (c *contest) killLeader() {
	respond := c.stopAfterRead(leaseHold)
	leader := c.awaitLeader(c.cluster.Nodes())
	check(c.t, leader.Kill())
	respond()
}
