package sdkload

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

const (
	accounts, serialKeys = 1000, 20
	relayCount           = 2
	// relayLeaseTTL is that of package outbox.
	relayLeaseTTL = 5 * time.Second
	// Each teller has this many transactions open, until maxBacklog transfers wait for their credit.
	lanesPerTeller, maxBacklog = 2, 200
)

// Bank is the bank workload of one run. Each driver has one process, a teller, which both commits
// transfers and runs those of any teller.
type Bank struct {
	*supervisor
	tellers  []program
	gateways []*gateway
	// lanes give transactions to the tellers, and processes owns all other goroutines.
	lanes     sync.WaitGroup
	processes *group

	// begun counts the transactions, and open has the size of those that a teller has yet to report.
	begun int
	open  map[string]int
	// committed counts the transfers of acknowledged commits, and backlog those without a credit.
	// credited estimates how many have one.
	committed, backlog, credited int
	// goals has what must still happen before the load ends.
	goals map[string]bool
	// seen gets what is observed during the run.
	seen history.Bank
}

// NewBank builds the programs and starts PostgreSQL. The caller must close the bank.
func NewBank(ctx context.Context, options Options) (*Bank, error) {
	languages, err := buildLanguages(ctx, options.Dir, "teller")
	if err != nil {
		return nil, err
	}
	// A pause outlasts the timeout, after which a successor gets the locks of the paused process.
	database, err := startDatabase(ctx, "max_connections=200", fmt.Sprint("idle_in_transaction_session_timeout=", leaseTTL.Milliseconds()))
	if err != nil {
		return nil, err
	}
	b := &Bank{processes: newGroup(), open: make(map[string]int), goals: map[string]bool{jobPruned: true}}
	b.supervisor = newSupervisor(options, database, b.record)
	if err := b.createTables(ctx); err != nil {
		return nil, errors.Join(err, b.Close())
	}
	python, typescript, golang := languages[0], languages[1], language{command: options.Teller}
	b.addTellers(golang, "sql", "pgx")
	b.addTellers(python, "sqlalchemy", "sqlalchemy-async", "django")
	b.addTellers(typescript, "pg")
	b.addGoals(anyRelay, killed, paused)
	b.addGoals(anyTeller, killed, paused)
	b.addGoals(server, killed, paused)
	return b, nil
}

func (b *Bank) addTellers(in language, drivers ...string) {
	for _, driver := range drivers {
		name := "teller-" + driver
		network := newGateway(len(b.Addrs), b.HTTPAddr, func(string, lease) {})
		env := []string{
			network.env(), b.addrsEnv(), "DATABASE_URL=" + b.urlOf(name),
			fmt.Sprint("LEASE_TTL_MS=", leaseTTL.Milliseconds()), "HOLDFAST_REPLAY_TIMEOUT_MS=60000",
		}
		b.gateways = append(b.gateways, network)
		b.tellers = append(b.tellers, program{name: name, command: append(slices.Clone(in.command), driver), env: append(env, in.env...), reports: true})
		b.addGoals(name, commits, trapped)
	}
}

// urlOf returns the URL by which the database tells a program from the others.
func (b *Bank) urlOf(name string) string { return b.database.url() + "&application_name=" + name }

// The subjects and the events of goals.
const (
	anyTeller, anyRelay, server = "a teller", "a relay", "PostgreSQL"

	commits = " commits a transfer"
	trapped = " has a fault while it commits a step"
	killed  = " is killed"
	paused  = " is paused"

	jobPruned = "a job is pruned"
)

func (b *Bank) addGoals(subject string, events ...string) {
	for _, event := range events {
		b.goals[subject+event] = true
	}
}

// Start starts all processes. Until load is done, tellers commit transfers and the processes suffer
// faults. They then keep running for [Bank.Finish].
func (b *Bank) Start(load context.Context) {
	for i, teller := range b.tellers {
		victim := &victim{Bank: b, name: teller.name, role: anyTeller, lease: leaseTTL, pauses: i%2 == 0}
		b.processes.run(func(ctx context.Context) error {
			return b.supervise(ctx, load, teller, func(p *process) syscall.Signal {
				for range lanesPerTeller {
					b.lanes.Go(func() { b.runLane(ctx, load, p) })
				}
				return victim.harm(load, p)
			})
		})
	}
	for i := range relayCount {
		name := fmt.Sprint("relay", i+1)
		// With the shortest grace period, a long run deletes the rows of steps.
		command := []string{b.Binary, "outbox", "run", "--from", b.urlOf(name), "--step-grace", "1m"}
		victim := &victim{Bank: b, name: name, role: anyRelay, lease: relayLeaseTTL, pauses: i%2 == 0}
		b.processes.run(func(ctx context.Context) error {
			relay := program{name: name, command: command, env: []string{b.addrsEnv()}}
			return b.supervise(ctx, load, relay, func(p *process) syscall.Signal { return victim.harm(load, p) })
		})
	}
	b.processes.run(func(context.Context) error { return b.harmDatabase(load) })
	b.processes.run(b.sample)
	b.processes.run(b.prune)
}

// runLane gives a teller one transaction after another, until it exits or load is done.
func (b *Bank) runLane(ctx, load context.Context, p *process) {
	alive, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		<-p.exited
		cancel()
	}()
	for alive.Err() == nil {
		b.await(load, func() bool { return b.backlog < maxBacklog })
		tx, ok := b.begin(load)
		if !ok {
			return
		}
		_ = json.NewEncoder(p.stdin).Encode(tx) // fails only if the teller has exited
		b.await(alive, func() bool { return b.open[tx.Name] == 0 })
		b.update(func() { delete(b.open, tx.Name) })
	}
}

// begin draws a transaction, and counts it as open. It begins none that Finish could miss.
func (b *Bank) begin(load context.Context) (tx history.Transaction, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if load.Err() != nil {
		return tx, false
	}
	b.begun++
	tx = drawTransaction(b.random, fmt.Sprint("t", b.begun))
	b.open[tx.Name] = len(tx.Transfers)
	return tx, true
}

// record records how a transaction has ended.
func (b *Bank) record(report history.Report) {
	b.Recorder.Report(report)
	b.update(func() {
		if report.Type == history.ReportCommitted {
			teller, _, _ := strings.Cut(report.Process, ".")
			delete(b.goals, teller+commits)
			b.committed += b.open[report.Name]
			b.backlog += b.open[report.Name]
		}
		delete(b.open, report.Name)
	})
}

// Progress says how many transfers have an acknowledged commit.
func (b *Bank) Progress() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return fmt.Sprint(b.committed, " transfers")
}

// AwaitGoals waits until enough transfers are committed, and every driver and every kind of fault
// has had its turn.
func (b *Bank) AwaitGoals(ctx context.Context) {
	b.approach(ctx, func() int { return len(b.goals) + max(0, b.Transfers-b.committed) })
}

// Finish waits for the committed transfers, and records what the database holds.
func (b *Bank) Finish(ctx context.Context) error {
	finishing, cancel := context.WithTimeout(ctx, finishTimeout)
	defer cancel()
	b.await(finishing, func() bool { return len(b.open) == 0 })
	b.awaitIdle(finishing)
	if err := b.processes.stop(); err != nil {
		return err
	}
	bank := b.seen
	bank.Missed = slices.Sorted(maps.Keys(b.goals))
	if b.committed < b.Transfers {
		bank.Missed = append(bank.Missed, fmt.Sprint(b.Transfers, " transfers"))
	}
	if err := b.read(ctx, &bank); err != nil {
		return fmt.Errorf("read the bank: %w", err)
	}
	b.Recorder.Stored(history.Stored{Bank: &bank})
	return nil
}

// Close stops all processes. The context that was passed to Start must be done.
func (b *Bank) Close() error {
	err := b.processes.stop()
	b.lanes.Wait()
	for _, network := range b.gateways {
		network.close()
	}
	return errors.Join(err, b.database.close())
}
