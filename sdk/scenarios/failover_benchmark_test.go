//go:build linux && slow

package scenarios

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
)

// This file measures the figures of "Client failover" in docs/benchmarks.md.

var (
	failoverRounds = flag.Int("failover.rounds", 0, "let TestFailover inject each fault this often, and print the stalls")
	idleWorkers    = flag.Int("failover.idle", 0, "let TestFailover print what this many idle workers cost the leader")
)

const (
	// longestStall is when a measurement gives up on a client.
	longestStall = 70 * time.Second
	// measuredLockTTL is shorter than the default, because an outage has to outlast it.
	measuredLockTTL = 10 * time.Second
)

// slowHealthCheck is only measured, because an SDK's request that a load balancer sends to the frozen
// node after the election waits for its timeout.
var slowHealthCheck = namedFault{"the same with a slow health check", func(t *testing.T) nodeFault {
	return prepareSilence(t, throughSlowBalancer, freeze)
}}

func measuring() bool { return *failoverRounds > 0 }

func measureStalls(t *testing.T) {
	var nodes, locks stallTable
	measure := func(t *testing.T, table *stallTable, fault string, run func(*testing.T) []stall) {
		for round := range *failoverRounds {
			t.Run(fmt.Sprint(fault, " ", round+1), func(t *testing.T) { table.add(t, fault, run(t)) })
		}
	}
	// The faults of locks mostly wait, so they hardly disturb the others.
	concurrently(t, 2, map[string]func(*testing.T){
		"nodes": func(t *testing.T) {
			for _, fault := range append(nodeFaults, slowHealthCheck) {
				measure(t, &nodes, fault.name, func(t *testing.T) []stall {
					f := fault.prepare(t)
					stalls, election := f.run()
					if f.kind == silence {
						stalls = append(stalls, stall{activity: activity{client: "nodes", name: "election"}, length: election})
					}
					return stalls
				})
			}
		},
		"locks": func(t *testing.T) {
			measure(t, &locks, "the quorum returns", measureQuorumReturn)
			measure(t, &locks, "the cluster is empty", measureEmptyCluster)
		},
	})
	fmt.Printf("Seconds: the median of %d rounds, and the longest.\n\n%s\n%s", *failoverRounds, &nodes, &locks)
}

// measureQuorumReturn measures when a lock is free again, whose holder could not release it during an outage.
func measureQuorumReturn(t *testing.T) []stall {
	d := newDeployment(t, localcluster.Options{})
	holder := d.client
	lease, err := client.Lock(t.Context(), holder, "lock", measuredLockTTL)
	check(t, err)
	check(t, d.cluster.Node(0).Kill())
	check(t, d.cluster.Node(1).Kill())
	time.Sleep(measuredLockTTL)
	if lease.Release(t.Context()) == nil {
		t.Fatal("the release has succeeded without a quorum")
	}

	check(t, d.cluster.Start())
	d.awaitLeader(d.cluster.Nodes())
	returned := time.Now()
	ctx, cancel := context.WithTimeout(t.Context(), longestStall)
	defer cancel()
	_, err = client.Lock(ctx, d.client, "lock", measuredLockTTL)
	return []stall{{activity{client: "go", name: "the next holder has the lock"}, time.Since(returned), err}}
}

// measureEmptyCluster measures how long holders trust their leases beside a new cluster at the same addresses.
func measureEmptyCluster(t *testing.T) []stall {
	d := newDeployment(t, localcluster.Options{})
	d.useAddresses(d.cluster.Addrs(), nil)
	ttl := 3 * measuredLockTTL
	p := d.startCLI("lease", "hold", "held", "--register", "--ttl", ttl.String(), "--", "sh", "-c", "echo ok; exec cat")
	check(t, p.ready(t.Context()))
	lease, err := client.Lock(t.Context(), d.client, "lock", ttl)
	check(t, err)
	for _, n := range d.cluster.Nodes() {
		check(t, n.Kill())
		check(t, os.RemoveAll(n.DataDir))
	}

	check(t, d.cluster.Start())
	d.awaitLeader(d.cluster.Nodes())
	const name = "the old holder stops"
	lost := until(func(ctx context.Context) (time.Time, error) {
		return pollUntil(ctx, func() bool { return lease.Err() != nil })
	})
	exited := until(func(ctx context.Context) (time.Time, error) {
		const leaseLost = 4
		at, err := p.awaitExit(ctx)
		if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == leaseLost {
			return at, nil
		}
		return at, fmt.Errorf("want exit code %d, got %v", leaseLost, err)
	})
	activities := []activity{{client: "go", name: name, stall: lost}, {client: "lease hold", name: name, stall: exited}}
	return d.awaitStalls(activities, timeline{others: time.Now()})
}

// stallTable has a row for each activity and client, and a column for each fault.
type stallTable struct {
	rows, faults []string
	cells        map[[2]string][]stall
}

func (table *stallTable) add(t *testing.T, fault string, stalls []stall) {
	if table.cells == nil {
		table.cells = make(map[[2]string][]stall)
	}
	if !slices.Contains(table.faults, fault) {
		table.faults = append(table.faults, fault)
	}
	for _, s := range stalls {
		row := s.name + ": " + s.client
		if !slices.Contains(table.rows, row) {
			table.rows = append(table.rows, row)
		}
		cell := [2]string{row, fault}
		table.cells[cell] = append(table.cells[cell], s)
		if s.err != nil {
			t.Errorf("%s: %v", row, s.err)
		}
	}
}

// String formats the table as Markdown.
func (table *stallTable) String() string {
	var text strings.Builder
	fmt.Fprintf(&text, "| | %s |\n", strings.Join(table.faults, " | "))
	fmt.Fprintf(&text, "|---|%s\n", strings.Repeat("---:|", len(table.faults)))
	for _, row := range slices.Sorted(slices.Values(table.rows)) {
		fmt.Fprintf(&text, "| %s |", row)
		for _, fault := range table.faults {
			fmt.Fprintf(&text, " %s |", summarize(table.cells[[2]string{row, fault}]))
		}
		text.WriteString("\n")
	}
	return text.String()
}

func summarize(stalls []stall) string {
	if len(stalls) == 0 {
		return ""
	}
	var seconds []float64
	for _, s := range stalls {
		if s.err != nil {
			return "fails"
		}
		seconds = append(seconds, s.length.Seconds())
	}
	slices.Sort(seconds)
	return fmt.Sprintf("%.1f (%.1f)", seconds[len(seconds)/2], slices.Max(seconds))
}

// measureIdleWorkers measures what idle workers cost the leader, if each has a client of its own
// and is connected to the leader.
func measureIdleWorkers(t *testing.T) {
	for _, language := range languageNames() {
		if language == "typescript" {
			continue // each worker would have a thread with its own heap
		}
		t.Run(language, func(t *testing.T) {
			d := newDeployment(t, localcluster.Options{})
			leader := d.awaitLeader(d.cluster.Nodes())
			addrs := slices.Insert(d.cluster.Addrs(), 0, leader.Addr)
			d.useAddresses(addrs, []string{leader.HTTPAddr})
			p := d.startCaller(language, "idle", strconv.Itoa(*idleWorkers))
			ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
			defer cancel()
			check(t, p.ready(ctx))
			time.Sleep(10 * time.Second) // lets the last workers connect

			before := d.readLeaderCost(leader)
			time.Sleep(time.Minute) // the longest poll
			after := d.readLeaderCost(leader)
			if after.term != before.term || p.hasExited() {
				t.Fatal("the leader has changed, or the workers have exited")
			}
			cores := (after.cpuSeconds - before.cpuSeconds) / time.Minute.Seconds()
			fmt.Printf("%d idle workers in %s: the leader uses %.1f %% of a core, and writes %.0f commands in %.0f log entries a minute\n",
				*idleWorkers, language, 100*cores, after.commands-before.commands, after.logIndex-before.logIndex)
		})
	}
}

type leaderCost struct{ cpuSeconds, commands, logIndex, term float64 }

func (d *deployment) readLeaderCost(leader *localcluster.Node) leaderCost {
	read := func(name string) float64 {
		value, err := d.readMetric(leader, name)
		check(d.t, err)
		return value
	}
	return leaderCost{
		cpuSeconds: read("process_cpu_seconds_total"),
		commands:   read("holdfast_proposer_batch_commands_sum"),
		logIndex:   read("holdfast_raft_last_log_index"),
		term:       read("holdfast_raft_term"),
	}
}
