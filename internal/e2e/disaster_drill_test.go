//go:build unix && slow

package e2e_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/gobuild"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/pgtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

// The tables of testdata/disaster. The cluster is "lost" or "restored", and root is the ID of a
// submitted order or of a scheduled billing run.
const (
	drillTables = `
		CREATE TABLE tokens (cluster text, token numeric);
		CREATE TABLE emails (cluster text, root text, customer text, key text);
		CREATE TABLE charges (cluster text, root text, customer text)`
	repeatedCharges   = `SELECT root FROM charges GROUP BY root, customer HAVING count(*) > 1 ORDER BY root`
	emailsWithNewKey  = `SELECT root FROM emails GROUP BY root, customer HAVING count(DISTINCT key) > 1`
	emailsWithSameKey = `SELECT key FROM emails GROUP BY key HAVING count(DISTINCT cluster) > 1`
)

// TestDisasterDrill loses all three nodes under load, restores the backup, and checks the effects in the
// application's database, as docs/operations/backup-and-restore.md describes them. Run it with -v to see the counts.
func TestDisasterDrill(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	d := newDisaster(t)
	d.loseCluster(t)

	s, db := d.restore(t)
	for _, id := range d.awaitBackfill(s, db) {
		s.runArgs([]string{"job", "cancel", id, "--force"})
	}
	if started := queryRows(t, db, `SELECT token FROM tokens WHERE cluster = 'restored'`); len(started) > 0 {
		t.Errorf("%d attempts started during the hold", len(started))
	}
	s.run("limit resume holdfast:hold")
	d.finishAndCheck(s, db)

	if roots := queryRows(t, db, repeatedCharges); len(roots) > 0 {
		t.Errorf("the charges of %q were repeated", roots)
	}
	if roots := queryRows(t, db, emailsWithNewKey); len(roots) > 0 {
		t.Errorf("the emails of %q were repeated with new idempotency keys", roots)
	}
}

// A disaster has what survives the loss of a cluster.
type disaster struct {
	workerBinary string
	postgres     *pgtest.Server
	// url is that of the application's database.
	url    string
	backup struct {
		File    string `json:"file"`
		ClockMs int64  `json:"clock_ms"`
	}
	// orders counts the acknowledged orders, which are numbered from 1.
	orders                                 atomic.Int64
	ordersAtBackupStart, ordersAtBackupEnd int64
}

func newDisaster(t *testing.T) *disaster {
	postgres := pgtest.Start(t, "fsync=off")
	workerBinary, err := gobuild.Package(t.Context(), "./testdata/disaster", t.TempDir())
	noError(t, err)
	return &disaster{workerBinary: workerBinary, postgres: postgres}
}

// loseCluster starts a cluster, saves a backup under load, and destroys the nodes and the worker.
func (d *disaster) loseCluster(t *testing.T) {
	cluster, err := localcluster.NewCluster(localcluster.Options{Binary: binary, Dir: t.TempDir(), Args: nodetest.FastFlags})
	noError(t, err)
	t.Cleanup(func() { cluster.Close() })
	noError(t, cluster.Start())
	d.url = d.postgres.Database("")
	db := d.postgres.Open(d.url)
	_, err = db.Exec(drillTables)
	noError(t, err)
	noError(t, worksql.CreateTables(t.Context(), db))
	noError(t, cluster.AwaitReady(t.Context()))
	awaitFormat(t, cluster, fsm.NewestFormat)

	operator := commandLine{t, []string{"HOLDFAST_ADDRS=" + strings.Join(cluster.Addrs(), ",")}}
	operator.must("schedule", "set", "billing", "--kind", "billing", "--cron", "@every 1s", "--missed", "10000")
	killWorker := d.startWorker(t, "lost", cluster.Addrs())
	defer killWorker()
	c, err := client.Dial(cluster.Addrs(), client.WithRetryTimeout(nodetest.Patience))
	noError(t, err)
	defer c.Close()
	stopOrders := d.submitOrders(t, c)
	defer stopOrders()
	awaitCharge(t, db, `root LIKE '%billing%'`)

	d.saveBackup(t, operator, db)
	awaitCharge(t, db, `root LIKE '%billing%' AND root <> ALL ($1)`, billingRuns(t, c))
	awaitCharge(t, db, `root = $1`, drillOrderID(d.ordersAtBackupStart))
	awaitCharge(t, db, `root = $1`, drillOrderID(d.ordersAtBackupEnd+20))
	for _, node := range cluster.Nodes() {
		noError(t, node.Kill())
		noError(t, os.RemoveAll(node.DataDir))
	}
}

// saveBackup blocks all emails meanwhile, so that the backup is sure to have an unfinished order.
func (d *disaster) saveBackup(t *testing.T, operator commandLine, db *sql.DB) {
	tx, err := db.Begin()
	noError(t, err)
	defer tx.Rollback()
	_, err = tx.Exec(`LOCK TABLE emails`)
	noError(t, err)
	inFlight := d.orders.Load() + 1
	nodetest.Eventually(t, "an order is submitted after the lock", func() error {
		if d.orders.Load() <= inFlight {
			return errors.New("there is none")
		}
		return nil
	})
	d.ordersAtBackupStart = d.orders.Load()
	report := operator.must("backup", "save", t.TempDir(), "--keep", "576", "--output", "json")
	d.ordersAtBackupEnd = d.orders.Load()
	noError(t, json.Unmarshal([]byte(report), &d.backup))
}

func billingRuns(t *testing.T, c *client.Client) (ids []string) {
	for run, err := range work.List(t.Context(), c, registry.ProcessListFilter{Kind: "billing", Status: registry.StatusAny}) {
		noError(t, err)
		ids = append(ids, run.ID)
	}
	return ids
}

func drillOrderID(number int64) string { return fmt.Sprint("order-", number) }

// submitOrders submits up to 20 orders a second, one at a time, and repeats a submission that fails.
func (d *disaster) submitOrders(t *testing.T, c *client.Client) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		pace := time.Tick(50 * time.Millisecond)
		for ctx.Err() == nil {
			id := drillOrderID(d.orders.Load() + 1)
			purchase := map[string]string{"Root": id, "Customer": "ann"}
			if _, err := work.Submit(ctx, c, "order", purchase, work.ID(id)); err == nil {
				d.orders.Add(1)
			}
			<-pace
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

func (d *disaster) startWorker(t *testing.T, cluster string, addrs []string) (kill func()) {
	command := exec.Command(d.workerBinary, append([]string{cluster, d.url}, addrs...)...)
	command.Stderr = t.Output()
	noError(t, localcluster.Spawn(command))
	return func() {
		command.Process.Kill()
		command.Wait()
	}
}

func awaitCharge(t *testing.T, db *sql.DB, condition string, args ...any) {
	t.Helper()
	nodetest.Eventually(t, fmt.Sprintf("there is a charge with %s %v", condition, args), func() error {
		var root string
		return db.QueryRow(`SELECT root FROM charges WHERE `+condition, args...).Scan(&root)
	})
}

// restore starts a new node from the backup, and a worker.
func (d *disaster) restore(t *testing.T) (*restoreSite, *sql.DB) {
	s := newRestoreSite(t)
	s.recover("--from-backup " + d.backup.File)
	t.Cleanup(d.startWorker(t, "restored", s.cluster.Addrs()))
	return s, d.postgres.Open(d.url)
}

// awaitBackfill returns the billing runs that had effects in the lost cluster, but are not in the
// backup, once the schedule has created them again.
func (d *disaster) awaitBackfill(s *restoreSite, db *sql.DB) (ids []string) {
	for _, id := range queryRows(s.T, db, `SELECT DISTINCT root FROM emails WHERE cluster = 'lost' AND root LIKE '%billing%'`) {
		var run work.Job
		nodetest.Eventually(s.T, id+" exists", func() (err error) {
			run, err = work.Status(s.Context(), s.client, id)
			return err
		})
		if run.SubmittedAt.UnixMilli() > d.backup.ClockMs {
			ids = append(ids, id)
		}
	}
	return ids
}

// finishAndCheck lets all jobs finish, adds two nodes, and checks what holds after every restore.
func (d *disaster) finishAndCheck(s *restoreSite, db *sql.DB) {
	s.run("schedule pause billing")
	nodetest.Eventually(s.T, "all jobs have finished", func() error {
		for job, err := range work.List(s.Context(), s.client, registry.ProcessListFilter{Status: registry.StatusAny}) {
			if err != nil {
				return err
			}
			if job.State != registry.StateCompleted && job.State != registry.StateCancelled {
				return fmt.Errorf("there is %+v", job)
			}
		}
		return nil
	})
	lost := d.countLostOrders(s, db)
	for range 2 {
		node, err := s.cluster.Join()
		s.must(err)
		s.runArgs([]string{"cluster", "add", "--id", node.ID, "--addr", node.Addr})
	}
	awaitSameState(s.T, s.cluster)

	var lastLost, firstRestored uint64
	s.must(db.QueryRow(`SELECT max(token) FROM tokens WHERE cluster = 'lost'`).Scan(&lastLost))
	s.must(db.QueryRow(`SELECT min(token) FROM tokens WHERE cluster = 'restored'`).Scan(&firstRestored))
	if firstRestored <= lastLost {
		s.Errorf("the restored cluster issued the fencing token %d, but the lost one had reached %d", firstRestored, lastLost)
	}
	count := func(query string) int { return len(queryRows(s.T, db, query)) }
	if count(emailsWithSameKey) == 0 {
		s.Error("no unfinished order of the backup repeated its email with the same idempotency key")
	}
	s.Logf("lost %d of %d acknowledged orders; repeated %d SQL steps, %d ordinary steps with a new key, and %d with the same key",
		lost, d.orders.Load(), count(repeatedCharges), count(emailsWithNewKey), count(emailsWithSameKey))
}

// countLostOrders checks that only orders after the backup's start are lost, and that all others are charged.
func (d *disaster) countLostOrders(s *restoreSite, db *sql.DB) (lost int) {
	charged := queryRows(s.T, db, `SELECT root FROM charges`)
	for number := int64(1); number <= d.orders.Load(); number++ {
		id := drillOrderID(number)
		_, err := work.Status(s.Context(), s.client, id)
		switch {
		case registry.CodeOf(err) == registry.CodeNotFound && number > d.ordersAtBackupStart:
			lost++
		case err != nil:
			s.Errorf("%s: %v; the backup started after order %d", id, err, d.ordersAtBackupStart)
		case !slices.Contains(charged, id):
			s.Errorf("%s was restored, but never charged", id)
		}
	}
	if lost == 0 {
		s.Error("no order is lost, although some were submitted after the backup")
	}
	return lost
}
