package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/registry"
)

// postgres is one server, by default without standbys. Each step is one statement.
type postgres struct {
	registry.Registry // the methods that no workload calls are nil
	bin, dir, log     string
	port              int
	version, settings string
	pool              *pgxpool.Pool
	standbys          []*postgres
}

// errAbsent means that a system cannot run here, which is not a failure.
var errAbsent = errors.New("its server is not available")

const schema = `
create table process (id text primary key, kind text, input jsonb, status text, result jsonb, owner text, token bigint);
create table event (process text, seq bigserial, payload jsonb, primary key (process, seq));
create table orders (id bigserial primary key, number integer);
create sequence token;`

// maxConnections is the pool size of a busy application. Larger pools were slower.
const maxConnections = 64

func startPostgres(ctx context.Context, work string, d disks, _ int) (system, error) {
	bin, err := postgresBinDir()
	if err != nil {
		return nil, err
	}
	port, err := localcluster.FreePorts()
	if err != nil {
		return nil, err
	}
	base, err := d.dataDir(0, "postgres")
	if err != nil {
		return nil, err
	}
	p := &postgres{bin: bin, dir: filepath.Join(base, "data"), log: filepath.Join(base, "log"), port: port}
	if err := giveToPostgres(base, d[0], work); err != nil {
		return nil, err
	}
	if err := p.run(ctx, "initdb", "-D", p.dir, "-U", "bench", "-A", "trust", "--no-locale", "-E", "UTF8"); err != nil {
		return nil, err
	}
	if err := p.start(ctx); err != nil {
		return p, err
	}
	config, err := pgxpool.ParseConfig(fmt.Sprintf("host=127.0.0.1 port=%d user=bench dbname=postgres sslmode=disable", port))
	if err != nil {
		return p, err
	}
	config.MaxConns = maxConnections
	if p.pool, err = pgxpool.NewWithConfig(ctx, config); err != nil {
		return p, err
	}
	if _, err = p.pool.Exec(ctx, schema, pgx.QueryExecModeSimpleProtocol); err != nil {
		return p, err
	}
	return p, p.pool.QueryRow(ctx, `select current_setting('server_version'), string_agg(name || '=' || current_setting(name), ' ')
		from unnest(array['fsync', 'synchronous_commit', 'wal_sync_method', 'shared_buffers']) as name`).Scan(&p.version, &p.settings)
}

// postgresBinDir finds the directory with the newest server's binaries.
func postgresBinDir() (string, error) {
	if path, err := exec.LookPath("initdb"); err == nil {
		path, err = filepath.EvalSymlinks(path) // PATH may have links to only some of the binaries
		return filepath.Dir(path), err
	}
	// Debian and its derivatives install each version in a directory that is not in PATH.
	found, err := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
	if err != nil || len(found) == 0 {
		return "", fmt.Errorf("%w: install PostgreSQL, for example with `apt install postgresql`", errAbsent)
	}
	return filepath.Dir(found[len(found)-1]), nil
}

func (p *postgres) start(ctx context.Context) error {
	settings := fmt.Sprintf("-p %d -c listen_addresses=127.0.0.1 -c unix_socket_directories='' -c max_connections=%d", p.port, maxConnections+10)
	return p.run(ctx, "pg_ctl", "-D", p.dir, "-l", p.log, "-w", "-o", settings, "start")
}

// run runs one of the server's binaries, which do not run as root.
func (p *postgres) run(ctx context.Context, program string, arguments ...string) error {
	command := exec.CommandContext(ctx, filepath.Join(p.bin, program), arguments...)
	command.Dir = filepath.Dir(p.dir)
	if err := asPostgres(command); err != nil {
		return err
	}
	// Not a pipe: the server would keep it open.
	output, err := os.CreateTemp("", "holdfast-bench")
	if err != nil {
		return err
	}
	defer os.Remove(output.Name())
	defer output.Close()
	command.Stdout, command.Stderr = output, output
	if err := command.Run(); err != nil {
		text, _ := os.ReadFile(output.Name()) // only adds to the error
		return fmt.Errorf("%s: %w\n%s", program, err, text)
	}
	return nil
}

func (p *postgres) Label() string {
	nodes := "one node"
	if len(p.standbys) > 0 {
		nodes = fmt.Sprintf("%d standbys, `synchronous_standby_names` %s", len(p.standbys), quorumCommit)
	}
	return "PostgreSQL " + strings.Fields(p.version)[0] + ", " + nodes
}

func (p *postgres) Settings() string {
	return fmt.Sprintf("%s, `%s`, a pool of %d connections", p.Label(), p.settings, p.pool.Config().MaxConns)
}

// Memory sums the proportional set size (PSS) of the server's processes, because they share most of
// their memory.
func (p *postgres) Memory(context.Context) (sum uint64, err error) {
	pid, err := os.ReadFile(filepath.Join(p.dir, "postmaster.pid"))
	if err != nil {
		return 0, err
	}
	parent, _, _ := strings.Cut(string(pid), "\n")
	children, err := os.ReadFile(filepath.Join("/proc", parent, "task", parent, "children"))
	if err != nil {
		return 0, err
	}
	for _, id := range append(strings.Fields(string(children)), parent) {
		rollup, err := os.ReadFile(filepath.Join("/proc", id, "smaps_rollup"))
		if err != nil {
			continue // it has exited
		}
		for line := range strings.Lines(string(rollup)) {
			if words := strings.Fields(line); len(words) > 1 && words[0] == "Pss:" {
				kib, _ := strconv.ParseUint(words[1], 10, 64) // the kernel writes numbers
				sum += kib << 10
			}
		}
	}
	return sum, nil
}

func (p *postgres) Close() error {
	if p.pool != nil {
		p.pool.Close()
	}
	err := p.run(context.Background(), "pg_ctl", "-D", p.dir, "-m", "immediate", "stop")
	for _, standby := range p.standbys {
		err = errors.Join(err, standby.Close())
	}
	return err
}

// change runs a statement that has to change one row.
func (p *postgres) change(ctx context.Context, statement string, arguments ...any) error {
	tag, err := p.pool.Exec(ctx, statement, arguments...)
	if err == nil && tag.RowsAffected() != 1 {
		return errRefused
	}
	return err
}

func (p *postgres) RegisterProcess(ctx context.Context, r registry.ProcessRegistration) (record registry.ProcessRecord, err error) {
	return record, p.change(ctx, "insert into process (id, kind, input, status) values ($1, $2, $3, 'running') on conflict do nothing",
		r.ID, r.Identity.Kind, string(r.Input.Metadata))
}

func (p *postgres) ClaimProcessLease(ctx context.Context, id string, owner registry.LeaseOwnerIdentity, _ uint64) (outcome registry.ProcessLeaseClaimOutcome, err error) {
	lease := registry.ProcessLease{ProcessID: id, Owner: owner, LeaseToken: "lease"}
	err = p.pool.QueryRow(ctx, "update process set owner = $2, token = nextval('token') where id = $1 and owner is null returning token",
		id, owner.IncarnationID).Scan(&lease.FencingToken)
	outcome.Acquired = &lease
	return outcome, err
}

func (p *postgres) AppendEvent(ctx context.Context, id string, event registry.ProcessEventAppendRequest, fence *registry.Fence) (result registry.ProcessEventAppendResult, err error) {
	return result, p.change(ctx, "insert into event (process, payload) select id, $2 from process where id = $1 and token = $3 for share",
		id, string(event.Payload), int64(fence.FencingToken))
}

func (p *postgres) CompleteProcess(ctx context.Context, id string, output registry.ProcessAwaitOutput, fence *registry.Fence) (record registry.ProcessRecord, err error) {
	return record, p.change(ctx, "update process set status = 'completed', result = $2 where id = $1 and token = $3",
		id, string(output.Value), int64(fence.FencingToken))
}

func (p *postgres) CompleteProcessLease(ctx context.Context, lease registry.ProcessLeaseCompletion) error {
	return p.change(ctx, "update process set owner = null, token = null where id = $1", lease.ProcessID)
}

func (p *postgres) GetProcess(ctx context.Context, id string) (record registry.ProcessRecord, err error) {
	return record, p.pool.QueryRow(ctx, "select status from process where id = $1", id).Scan(new(string))
}
