package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"runtime/debug"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/registry"
)

// etcd stores processes as a careful user would: each step is one transaction, and writes compare
// the create revision of the owner's key, which serves as the fencing token.
type etcd struct {
	registry.Registry // the methods that no workload calls are nil
	client            *clientv3.Client
	members           []*member
}

// member is one node of etcd.
type member struct {
	daemon
	client, metrics string
}

func buildEtcd(ctx context.Context, work string) (binary string, err error) {
	binary = filepath.Join(work, "etcd")
	return binary, build(ctx, binary, "go.etcd.io/etcd/server/v3")
}

func startEtcd(ctx context.Context, work string, d disks, nodes int) (system, error) {
	binary, err := buildEtcd(ctx, work)
	if err != nil {
		return nil, err
	}
	return startEtcdBinary(ctx, binary, work, d, nodes)
}

func startEtcdBinary(ctx context.Context, binary, work string, d disks, nodes int) (system, error) {
	e, err := startEtcdCluster(ctx, binary, work, d, nodes, func(_, bind string) (string, error) { return bind, nil })
	if e == nil {
		return nil, err
	}
	return e, err
}

// startEtcdCluster also returns the cluster after an error, if the cluster has to be closed. front returns the
// address at which a member's peers reach it.
func startEtcdCluster(ctx context.Context, binary, work string, d disks, nodes int, front func(name, bind string) (string, error)) (*etcd, error) {
	const portsEach = 3
	distances := make([]int, nodes*portsEach)
	for i := range distances {
		distances[i] = i
	}
	first, err := localcluster.FreePorts(distances...)
	if err != nil {
		return nil, err
	}
	url := func(node, port int) string {
		return "http://" + net.JoinHostPort("127.0.0.1", strconv.Itoa(first+node*portsEach+port))
	}
	var peers, advertised, endpoints []string
	for i := range nodes {
		addr, err := front(fmt.Sprint("e", i), strings.TrimPrefix(url(i, 1), "http://"))
		if err != nil {
			return nil, err
		}
		advertised = append(advertised, "http://"+addr)
		peers = append(peers, fmt.Sprintf("e%d=%s", i, advertised[i]))
		endpoints = append(endpoints, url(i, 0))
	}
	e := &etcd{}
	for i := range nodes {
		dir, err := d.dataDir(i, fmt.Sprintf("etcd-e%d", i))
		if err != nil {
			return e, err
		}
		m := &member{client: url(i, 0), metrics: url(i, 2)}
		m.log = filepath.Join(work, fmt.Sprintf("e%d.log", i))
		m.command = []string{
			binary, "--name", fmt.Sprintf("e%d", i), "--data-dir", dir, "--log-level", "error",
			"--listen-client-urls", url(i, 0), "--advertise-client-urls", url(i, 0),
			"--listen-peer-urls", url(i, 1), "--initial-advertise-peer-urls", advertised[i],
			"--listen-metrics-urls", url(i, 2), "--initial-cluster", strings.Join(peers, ","),
			// A long run would exceed the default of 2 GiB.
			"--quota-backend-bytes", strconv.Itoa(16 << 30),
		}
		e.members = append(e.members, m)
		if err := m.start(); err != nil {
			return e, err
		}
	}
	e.client, err = clientv3.New(clientv3.Config{Endpoints: endpoints, DialTimeout: 10 * time.Second, Logger: zap.NewNop()})
	if err != nil {
		return e, err
	}
	return e, e.awaitWrite(ctx)
}

func (e *etcd) awaitWrite(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		try, end := context.WithTimeout(ctx, time.Second)
		_, err := e.client.Put(try, "ready", "")
		end()
		if err == nil || ctx.Err() != nil {
			return err
		}
	}
}

func (e *etcd) Label() string {
	version := ""
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, module := range info.Deps {
			if module.Path == "go.etcd.io/etcd/client/v3" {
				version = " " + strings.TrimPrefix(module.Version, "v")
			}
		}
	}
	return fmt.Sprintf("etcd%s, %d nodes", version, len(e.members))
}

func (e *etcd) Memory(ctx context.Context) (sum uint64, err error) {
	for _, m := range e.members {
		bytes, err := residentMemory(ctx, m.metrics+"/metrics")
		if err != nil {
			return 0, err
		}
		sum += bytes
	}
	return sum, nil
}

func (e *etcd) leader(ctx context.Context) (*member, error) {
	for _, m := range e.members {
		status, err := e.client.Status(ctx, m.client)
		if err != nil {
			return nil, err
		}
		if status.Header.MemberId == status.Leader {
			return m, nil
		}
	}
	return nil, errors.New("etcd has no leader")
}

func (e *etcd) Close() error {
	if e.client != nil {
		_ = e.client.Close() // the nodes are stopped next
	}
	for _, m := range e.members {
		m.kill()
	}
	return nil
}

// row is what is stored for a process.
type row struct {
	Kind   string          `json:"kind"`
	Input  json.RawMessage `json:"input"`
	Status string          `json:"status"`
	Result json.RawMessage `json:"result,omitempty"`
}

var errRefused = errors.New("transaction condition failed")

// transact commits one transaction, whose conditions must hold.
func (e *etcd) transact(ctx context.Context, condition clientv3.Cmp, then clientv3.Op) (int64, error) {
	answer, err := e.client.Txn(ctx).If(condition).Then(then).Commit()
	if err != nil {
		return 0, err
	}
	if !answer.Succeeded {
		return 0, errRefused
	}
	return answer.Header.Revision, nil
}

func absent(key string) clientv3.Cmp { return clientv3.Compare(clientv3.CreateRevision(key), "=", 0) }

func (e *etcd) RegisterProcess(ctx context.Context, r registry.ProcessRegistration) (record registry.ProcessRecord, err error) {
	value, err := json.Marshal(row{Kind: r.Identity.Kind, Input: json.RawMessage(r.Input.Metadata), Status: "running"})
	if err != nil {
		return record, err
	}
	_, err = e.transact(ctx, absent("process/"+r.ID), clientv3.OpPut("process/"+r.ID, string(value)))
	return record, err
}

func (e *etcd) ClaimProcessLease(ctx context.Context, id string, owner registry.LeaseOwnerIdentity, _ uint64) (outcome registry.ProcessLeaseClaimOutcome, err error) {
	revision, err := e.transact(ctx, absent("lease/"+id), clientv3.OpPut("lease/"+id, owner.IncarnationID))
	if err != nil {
		return outcome, err
	}
	outcome.Acquired = &registry.ProcessLease{ProcessID: id, Owner: owner, LeaseToken: "lease", FencingToken: uint64(revision)}
	return outcome, nil
}

func held(id string, fence *registry.Fence) clientv3.Cmp {
	return clientv3.Compare(clientv3.CreateRevision("lease/"+id), "=", int64(fence.FencingToken))
}

func (e *etcd) AppendEvent(ctx context.Context, id string, event registry.ProcessEventAppendRequest, fence *registry.Fence) (result registry.ProcessEventAppendResult, err error) {
	// There is one writer at a time, so timestamps order the events.
	key := fmt.Sprintf("event/%s/%d", id, time.Now().UnixNano())
	_, err = e.transact(ctx, held(id, fence), clientv3.OpPut(key, string(event.Payload)))
	return result, err
}

func (e *etcd) CompleteProcess(ctx context.Context, id string, output registry.ProcessAwaitOutput, fence *registry.Fence) (record registry.ProcessRecord, err error) {
	value, err := json.Marshal(row{Kind: "bench", Input: json.RawMessage("null"), Status: "completed", Result: json.RawMessage(output.Value)})
	if err != nil {
		return record, err
	}
	_, err = e.transact(ctx, held(id, fence), clientv3.OpPut("process/"+id, string(value)))
	return record, err
}

func (e *etcd) CompleteProcessLease(ctx context.Context, lease registry.ProcessLeaseCompletion) error {
	_, err := e.client.Delete(ctx, "lease/"+lease.ProcessID)
	return err
}

func (e *etcd) GetProcess(ctx context.Context, id string) (record registry.ProcessRecord, err error) {
	answer, err := e.client.Get(ctx, "process/"+id)
	if err == nil && len(answer.Kvs) != 1 {
		err = fmt.Errorf("%s not found", id)
	}
	return record, err
}
