package main

import (
	"context"
	"fmt"
	"path/filepath"
	"strconv"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
)

const (
	// quorumCommit makes a commit wait until one standby has synced it. With two standbys, that is two
	// copies of three, as in a Raft cluster of three nodes.
	quorumCommit = "ANY 1 (*)"
	// replicatedSuffix ends the label of a system on such a server.
	replicatedSuffix = ", 2 standbys"
)

// startPostgresFor starts the database of another system. Like a startFunc, it may return the server
// with an error.
func startPostgresFor(ctx context.Context, work string, d disks, replicated bool) (*postgres, error) {
	s, err := startPostgres(ctx, work, d, 1)
	p, _ := s.(*postgres)
	if err != nil || !replicated {
		return p, err
	}
	for node := 1; node <= 2; node++ {
		if err := p.addStandby(ctx, d, node); err != nil {
			return p, err
		}
	}
	return p, p.requireQuorum(ctx)
}

// addStandby starts a streaming replica on the disk of a node.
func (p *postgres) addStandby(ctx context.Context, d disks, node int) error {
	port, err := localcluster.FreePorts()
	if err != nil {
		return err
	}
	base, err := d.dataDir(node, fmt.Sprint("postgres-standby-", node))
	if err != nil {
		return err
	}
	if err := giveToPostgres(base, filepath.Dir(base)); err != nil {
		return err
	}
	standby := &postgres{bin: p.bin, dir: filepath.Join(base, "data"), log: filepath.Join(base, "log"), port: port}
	err = standby.run(ctx, "pg_basebackup", "-D", standby.dir, "-h", "127.0.0.1", "-p", strconv.Itoa(p.port), "-U", "bench",
		"--checkpoint=fast", "--write-recovery-conf", "--create-slot", fmt.Sprint("--slot=standby", node))
	if err != nil {
		return err
	}
	p.standbys = append(p.standbys, standby)
	return standby.start(ctx)
}

// requireQuorum turns quorum commit on, and waits until all standbys take part in it.
func (p *postgres) requireQuorum(ctx context.Context) error {
	for _, statement := range []string{"alter system set synchronous_standby_names = '" + quorumCommit + "'", "select pg_reload_conf()"} {
		if _, err := p.pool.Exec(ctx, statement); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	err := poll(ctx, func() (bool, error) {
		var count int
		err := p.pool.QueryRow(ctx, "select count(*) from pg_stat_replication where state = 'streaming' and sync_state = 'quorum'").Scan(&count)
		return count == len(p.standbys), err
	})
	if err != nil {
		return fmt.Errorf("wait for quorum commit: %w", err)
	}
	return nil
}

// labelOf returns the label of a system that uses this server.
func (p *postgres) labelOf(name string) string {
	if len(p.standbys) > 0 {
		return name + replicatedSuffix
	}
	return name
}
