package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/registry"
)

// lockTTL is etcd's default for a session.
const lockTTL = time.Minute

type holdfastLocks struct {
	nodes *holdfast
}

func startHoldfastLocks(binary string) startFunc[lockSystem] {
	return func(ctx context.Context, work string, d disks) (_ lockSystem, err error) {
		var s system
		if binary == "" {
			s, err = startHoldfast(ctx, work, d, 3)
		} else {
			s, err = startHoldfastBinary(ctx, binary, work, d, 3)
		}
		if s == nil {
			return nil, err
		}
		h := &holdfastLocks{nodes: s.(*holdfast)}
		if err != nil {
			return h, err
		}
		return h, h.prepare(ctx)
	}
}

// warmUpLock is taken by every new client, which thereby finds the leader and opens its session.
const warmUpLock = "locks/warm-up"

// prepare creates warmUpLock, so that it does not count as a leftover. It also waits until the new
// cluster has raised its storage format, which temporary locks need.
func (h *holdfastLocks) prepare(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	program, err := h.Connect(ctx)
	if err != nil {
		return err
	}
	defer program.Close()
	return poll(ctx, func() (bool, error) {
		grant, err := program.Lock(ctx, warmUpLock, true)
		if errors.Is(err, registry.ErrUnsupported) {
			return false, nil
		}
		if err != nil {
			return false, err
		}
		return true, grant.release(ctx)
	})
}

func (h *holdfastLocks) Label() string { return holdfastLabel }

func (h *holdfastLocks) Settings() string {
	return fmt.Sprintf("%s, client.Lock with a TTL of %v", (&holdfastJobs{nodes: h.nodes}).Settings(), lockTTL)
}

func (h *holdfastLocks) Close() error { return h.nodes.Close() }

func (h *holdfastLocks) Connect(ctx context.Context) (locker, error) {
	c, err := client.Dial(h.nodes.cluster.Addrs())
	if err != nil {
		return nil, err
	}
	lease, err := client.Lock(ctx, c, warmUpLock, lockTTL, client.WithPermanent())
	if err == nil {
		err = lease.Release(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return holdfastLocker{c}, nil
}

func (h *holdfastLocks) Waiters(ctx context.Context, name string) (int, error) {
	page, err := h.nodes.ListLocks(ctx, registry.LockFilter{Name: name}, registry.PageRequest{})
	if err != nil || len(page.Items) == 0 {
		return 0, err
	}
	return int(page.Items[0].WaiterCount), nil
}

func (h *holdfastLocks) leader(ctx context.Context) (*localcluster.Node, error) {
	leader, err := h.nodes.cluster.Leader(ctx)
	if err != nil {
		return nil, err
	}
	return h.nodes.cluster.Node(leader), nil
}

func (h *holdfastLocks) scrapeLeader(ctx context.Context, names ...string) ([]float64, error) {
	leader, err := h.leader(ctx)
	if err != nil {
		return nil, err
	}
	return scrape(ctx, "http://"+leader.HTTPAddr+"/metrics", names...)
}

func (h *holdfastLocks) Activity(ctx context.Context) (activity, error) {
	values, err := h.scrapeLeader(ctx, "holdfast_grpc_calls_total", "holdfast_proposer_batch_commands", "holdfast_raft_commit_index")
	if err != nil {
		return activity{}, err
	}
	return activity{calls: values[0], writes: values[1], entries: values[2]}, nil
}

func (h *holdfastLocks) Stored(ctx context.Context) (storedState, error) {
	values, err := h.scrapeLeader(ctx, "holdfast_processes", "holdfast_state_bytes")
	if err != nil {
		return storedState{}, err
	}
	return storedState{records: values[0], bytes: values[1]}, nil
}

func (h *holdfastLocks) profileLeader(ctx context.Context, duration time.Duration, file string) error {
	leader, err := h.leader(ctx)
	if err != nil {
		return err
	}
	c, err := client.Dial([]string{leader.Addr}, client.WithAttemptTimeout(duration+time.Minute))
	if err != nil {
		return err
	}
	defer c.Close()
	profile, err := c.Diagnose(ctx, "cpu.pprof", uint64(duration.Milliseconds()))
	if err != nil {
		return err
	}
	return os.WriteFile(file, profile, 0o644)
}

type holdfastLocker struct{ *client.Client }

func (l holdfastLocker) Lock(ctx context.Context, name string, temporary bool) (lockGrant, error) {
	var options []client.LeaseOption
	if !temporary {
		options = append(options, client.WithPermanent())
	}
	lease, err := client.Lock(ctx, l.Client, name, lockTTL, options...)
	if err != nil {
		return lockGrant{}, err
	}
	return lockGrant{fencingToken: lease.Fence().FencingToken, release: lease.Release}, nil
}

type etcdLocks struct {
	nodes   *etcd
	version string
}

func startEtcdLocks(binary string) startFunc[lockSystem] {
	return func(ctx context.Context, work string, d disks) (_ lockSystem, err error) {
		var s system
		if binary == "" {
			s, err = startEtcd(ctx, work, d, 3)
		} else {
			s, err = startEtcdBinary(ctx, binary, work, d, 3)
		}
		if s == nil {
			return nil, err
		}
		e := &etcdLocks{nodes: s.(*etcd)}
		if err != nil {
			return e, err
		}
		status, err := e.nodes.client.Status(ctx, e.nodes.members[0].client)
		if err != nil {
			return e, err
		}
		e.version = status.Version
		return e, nil
	}
}

func (e *etcdLocks) Label() string { return "etcd" }

func (e *etcdLocks) Settings() string {
	return fmt.Sprintf("%s, 3 nodes, concurrency.Mutex with a session of %v for each client. Its history is compacted and defragmented before its size is read", e.version, lockTTL)
}

func (e *etcdLocks) Close() error { return e.nodes.Close() }

// Connect dials only the leader. Holdfast's client finds the leader itself, whereas etcd's would send two
// of three calls through a follower.
func (e *etcdLocks) Connect(ctx context.Context) (locker, error) {
	leader, err := e.nodes.leader(ctx)
	if err != nil {
		return nil, err
	}
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{leader.client}, DialTimeout: 10 * time.Second, Logger: zap.NewNop()})
	if err != nil {
		return nil, err
	}
	session, err := concurrency.NewSession(c, concurrency.WithTTL(int(lockTTL.Seconds())), concurrency.WithContext(ctx))
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return etcdLocker{session}, nil
}

// Waiters counts watches and not keys, because a waiter makes two more calls after it has put its key.
func (e *etcdLocks) Waiters(ctx context.Context, _ string) (int, error) {
	leader, err := e.nodes.leader(ctx)
	if err != nil {
		return 0, err
	}
	watches, err := gauge(ctx, leader.metrics+"/metrics", "etcd_debugging_mvcc_watcher_total")
	return int(watches), err
}

func (e *etcdLocks) Activity(ctx context.Context) (activity, error) {
	leader, err := e.nodes.leader(ctx)
	if err != nil {
		return activity{}, err
	}
	// Messages include the keep-alives and the watches, which share long streams.
	values, err := scrape(ctx, leader.metrics+"/metrics", "grpc_server_msg_received_total", "etcd_server_proposals_committed_total")
	if err != nil {
		return activity{}, err
	}
	// Each write is an entry of its own.
	return activity{calls: values[0], writes: values[1], entries: values[1]}, nil
}

// Stored compacts first, because a deleted key stays in etcd's history until then.
func (e *etcdLocks) Stored(ctx context.Context) (storedState, error) {
	// A revision can be compacted only once, so this makes a new one.
	put, err := e.nodes.client.Put(ctx, "ready", "")
	if err != nil {
		return storedState{}, err
	}
	leader, err := e.nodes.leader(ctx)
	if err != nil {
		return storedState{}, err
	}
	if _, err := e.nodes.client.Compact(ctx, put.Header.Revision, clientv3.WithCompactPhysical()); err != nil {
		return storedState{}, err
	}
	// The size counts freed pages until they are reused or the file is defragmented.
	if _, err := e.nodes.client.Defragment(ctx, leader.client); err != nil {
		return storedState{}, err
	}
	bytes, err := gauge(ctx, leader.metrics+"/metrics", "etcd_mvcc_db_total_size_in_use_in_bytes")
	if err != nil {
		return storedState{}, err
	}
	keys, err := e.nodes.client.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		return storedState{}, err
	}
	return storedState{records: float64(keys.Count), bytes: bytes}, nil
}

type etcdLocker struct{ session *concurrency.Session }

// Lock makes no difference for a temporary lock, because a mutex has keys only while it is in use.
func (l etcdLocker) Lock(ctx context.Context, name string, _ bool) (lockGrant, error) {
	mutex := concurrency.NewMutex(l.session, name)
	if err := mutex.Lock(ctx); err != nil {
		return lockGrant{}, err
	}
	return lockGrant{fencingToken: uint64(mutex.Header().Revision), release: mutex.Unlock}, nil
}

func (l etcdLocker) Close() error { return errors.Join(l.session.Close(), l.session.Client().Close()) }
