//go:build unix && slow

package e2e_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/pgtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// A commandLine runs the binary with only these environment variables.
type commandLine struct {
	*testing.T
	env []string
}

func (c commandLine) with(env ...string) commandLine {
	return commandLine{c.T, append(env, c.env...)}
}

func (c commandLine) run(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(c.Context(), nodetest.Patience)
	defer cancel()
	command := exec.CommandContext(ctx, binary, args...)
	command.Env = c.env
	output, err := command.Output()
	if failed, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%v: %w: %s", args, err, failed.Stderr)
	}
	return string(output), err
}

func (c commandLine) must(args ...string) string {
	c.Helper()
	output, err := c.run(args...)
	noError(c.T, err)
	return output
}

// start returns a function that stops the command with SIGTERM, and requires it to exit with 0.
func (c commandLine) start(args ...string) (stop func()) {
	c.Helper()
	var log bytes.Buffer
	command := exec.Command(binary, args...)
	command.Env, command.Stderr = c.env, &log
	noError(c.T, localcluster.Spawn(command))
	c.Cleanup(func() {
		command.Process.Kill()
		command.Wait()
		if c.Failed() {
			c.Logf("the log of %v:\n%s", args, &log)
		}
	})
	return func() {
		c.Helper()
		noError(c.T, errors.Join(command.Process.Signal(syscall.SIGTERM), command.Wait()))
	}
}

// TestOutboxRun_AsTheManualSays sets up a relay with TLS, a token and the fewest privileges, in a
// schema of its own, and then one through PgBouncer. Its SQL is that of docs/operations/outbox.md.
func TestOutboxRun_AsTheManualSays(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	cluster, err := localcluster.NewCluster(localcluster.Options{Binary: binary, Dir: t.TempDir(), Nodes: 1, TLS: true})
	noError(t, err)
	t.Cleanup(func() { cluster.Close() })
	noError(t, cluster.Start())
	postgres := pgtest.Start(t, "fsync=off")
	noError(t, cluster.AwaitReady(t.Context()))
	awaitFormat(t, cluster, fsm.NewestFormat)
	files, err := cluster.Certificate("ann", "operator", time.Hour)
	noError(t, err)
	anonymous := commandLine{t, []string{"HOLDFAST_ADDRS=" + cluster.Addrs()[0], "HOLDFAST_TLS_CA=" + files.CA}}
	operator := anonymous.with("HOLDFAST_TLS_CERT="+files.Cert, "HOLDFAST_TLS_KEY="+files.Key)

	blocks := regexp.MustCompile("(?s)```sql\n(.*?)```").FindAllStringSubmatch(readText(t, "../../docs/operations", "outbox.md"), -1)
	grant, listRejected, requeue := blocks[0][1], blocks[1][1], blocks[2][1]
	url := postgres.Database("")
	admin := postgres.Open(url + "&search_path=shop")
	_, err = admin.Exec(`CREATE ROLE relay LOGIN; CREATE ROLE app LOGIN; CREATE SCHEMA shop; GRANT USAGE ON SCHEMA shop TO relay, app;` +
		anonymous.must("outbox", "schema", "postgres") + grant)
	noError(t, err)
	app := postgres.Open(strings.Replace(url, "test@", "app@", 1) + "&search_path=shop")
	_, err = app.Exec(`INSERT INTO holdfast_outbox (job_id, kind) VALUES ('a', 'shop.order'), ('b', 'mail'), ('c', 'shop.order')`)
	noError(t, err)

	relayURL := "HOLDFAST_OUTBOX_URL=" + strings.Replace(url, "test@", "relay:password@", 1) + "&search_path=shop"
	relay := func(flags ...string) commandLine {
		var token struct{ Secret string }
		created := operator.must(append([]string{"token", "create", "--name", "relay", "--role", "submitter", "--output", "json"}, flags...)...)
		noError(t, json.Unmarshal([]byte(created), &token))
		return anonymous.with("HOLDFAST_TOKEN="+token.Secret, relayURL)
	}
	awaitStatus := func(accepted, rejected uint64) {
		t.Helper()
		nodetest.Eventually(t, "the relay has reported its rows", func() error {
			var list []registry.Outbox
			noError(t, json.Unmarshal([]byte(operator.must("outbox", "status", "--output", "json")), &list))
			if len(list) != 1 || list[0].Accepted != accepted || list[0].Backlog != (registry.OutboxBacklog{Rejected: rejected}) || strings.Contains(list[0].Description, "password") {
				return fmt.Errorf("the status is %+v", list)
			}
			return nil
		})
	}
	wantText := func(got, want string) {
		t.Helper()
		if !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}

	restricted := relay("--outbox", "shop", "--kind-prefixes", "shop.")
	wantText(operator.must("token", "list"), "outbox shop, ")
	_, err = restricted.run("outbox", "run", "--name", "other")
	wantText(fmt.Sprint(err), "--outbox other")

	stop := restricted.start("outbox", "run", "--name", "shop")
	awaitStatus(2, 1)
	stop()
	wantText(operator.must("cluster", "status"), "the outbox shop has rejected rows")
	wantText(fmt.Sprint(queryRows(t, admin, listRejected)), "b mail <nil> PermissionDenied")

	_, err = admin.Exec(requeue)
	noError(t, err)
	stop = relay("--outbox", "shop").start("outbox", "run", "--name", "shop", "--from", postgres.Pooled(t, url)+"&search_path=shop")
	awaitStatus(3, 0)
	stop()
	wantText(operator.must("job", "get", "b"), "mail")
	wantText(operator.must("outbox", "drop", "shop", "--yes", "--output", "json"), `"unconfirmed":0`)
}
