package values_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/app/values"
	"github.com/holdfast-registry/holdfast/internal/app/valuestore"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// faultyStore fails the calls, such as "get KEY", that match the expression failing.
type faultyStore struct {
	valuestore.Store
	failing string
}

func (s *faultyStore) check(call string) error {
	if s.failing != "" && regexp.MustCompile(s.failing).MatchString(call) {
		return errors.New("injected \xff")
	}
	return nil
}

func (s *faultyStore) Get(ctx context.Context, key string) (io.ReadCloser, error) {
	if err := s.check("get " + key); err != nil {
		return nil, err
	}
	return s.Store.Get(ctx, key)
}

func (s *faultyStore) Put(ctx context.Context, key string, size int64, sha256 string, r io.Reader) error {
	if err := s.check("put " + key); err != nil {
		return err
	}
	return s.Store.Put(ctx, key, size, sha256, r)
}

func (s *faultyStore) Delete(ctx context.Context, key string) error {
	if err := s.check("delete " + key); err != nil {
		return err
	}
	return s.Store.Delete(ctx, key)
}

// A member is a node with a service that the test drives.
type member struct {
	*values.Service
	t     *testing.T
	node  *cluster.Node
	dir   string
	store *faultyStore
}

// start returns the members of a cluster.
func start(t *testing.T, size int) (members []member) {
	t.Parallel()
	dir := t.TempDir()
	nodes := nodetest.StartWithFixedLeader(t, size, nil)
	nodes.AwaitLeader()
	for i := range size {
		m := member{t: t, node: nodes.Nodes[i].Node, dir: dir, store: &faultyStore{Store: must(valuestore.Open(dir))}}
		m.Service = must(values.New(m.node, values.Config{Location: dir, UploadQuota: 4 * registry.MaxValueBytes, StepThreshold: values.MinStepThreshold, Logger: nodetest.Logger(t)}))
		m.SetStore(m.store)
		m.Probe(t.Context())
		members = append(members, m)
	}
	return members
}

var content = registry.JSON(`"` + strings.Repeat("x", registry.MaxJSONBytes) + `"`)

// submit registers a job with a large input.
func (m member) submit() registry.ValueLocation {
	large := must(m.Store(m.t.Context(), content))
	must(work.Submit(m.t.Context(), m.node, "k", large.Placeholder(), work.ID("job"), func(r *registry.ProcessRegistration) { r.LargeInput = &large }))
	return registry.ValueLocation{ProcessID: "job", Entry: registry.EntryInput}
}

func (m member) objects() []string { return must(filepath.Glob(filepath.Join(m.dir, "*", "*"))) }

// wantFindings compares the failing operations that the cluster's findings name.
func (m member) wantFindings(when, want string) {
	m.t.Helper()
	nodetest.Eventually(m.t, when, func() error { // a slow member is missing from the status
		var got []string
		for _, finding := range must(m.node.ClusterStatus(m.t.Context())).Findings {
			if finding.Check == "value_store" {
				got = append(got, strings.Fields(finding.Text)[1])
			}
		}
		if text := strings.Join(got, " "); text != want {
			return errors.New("the findings are about: " + text)
		}
		return nil
	})
}

func TestProbe_OutageNeedsAllMembers(t *testing.T) {
	members, ctx := start(t, 2), t.Context()
	// heldBack probes on both members, since either may lead.
	heldBack := func() bool {
		members[0].Probe(ctx)
		members[1].Probe(ctx)
		return members[0].Unreadable() || members[1].Unreadable()
	}
	awaitHeldBack := func(want bool) {
		nodetest.Eventually(t, "the leader's verdict", func() error {
			if heldBack() != want {
				return fmt.Errorf("unreadable is %v", !want)
			}
			return nil
		})
	}
	for _, recovered := range members {
		members[0].store.failing, members[1].store.failing = "get", "get"
		awaitHeldBack(true)
		recovered.wantFindings("an outage", "read read")
		recovered.store.failing = ""
		awaitHeldBack(false)
		recovered.wantFindings("a fault of one member", "read")
	}
}

func TestProbe_PartialFailures(t *testing.T) {
	m, ctx := start(t, 1)[0], t.Context()
	at := m.submit()
	for _, test := range []struct{ name, failing, want string }{
		{"absent objects are denied", "get .*probe", ""},
		{"one object is denied", "get .*" + filepath.Base(m.objects()[0]), "read"},
		{"writes are denied", "put", "write"},
	} {
		m.store.failing = test.failing
		if _, err := m.Copy(ctx, at); (err == nil) != (test.want == "") {
			t.Errorf("%s: %v", test.name, err)
		}
		m.Probe(ctx)
		m.Probe(ctx)
		m.wantFindings(test.name, test.want)
		if m.Unreadable() {
			t.Errorf("%s: jobs are held back", test.name)
		}
		m.store.failing = ""
		m.Probe(ctx)
		m.wantFindings("the recovery", "")
	}
	if left := m.objects(); len(left) != 2 {
		t.Errorf("want the input and one copy, got %v", left)
	}

	id := must(m.BeginUpload(ctx, rules.DescribeValue(content)))
	if _, err := m.PutValue(ctx, id, strings.NewReader("other")); !errors.Is(err, registry.ErrInvalidArgument) {
		t.Error(err)
	}
	m.wantFindings("a client's mistake", "")
}

func TestProbe_LeavesMountPointEmpty(t *testing.T) {
	m, ctx := start(t, 1)[0], t.Context()
	m.submit()
	mountPoint := t.TempDir()
	m.SetStore(must(valuestore.Open(mountPoint)))
	_, err := m.Store(ctx, content)
	m.Probe(ctx)
	if m.Unreadable() {
		t.Error("one failed probe holds jobs back")
	}
	m.Probe(ctx)
	if entries := must(os.ReadDir(mountPoint)); err == nil || len(entries) > 0 || !m.Unreadable() {
		t.Errorf("the upload returned %v, the mount point has %v, and unreadable is %v", err, entries, m.Unreadable())
	}
}

func TestSweep_PassesUndeletableObject(t *testing.T) {
	m, ctx := start(t, 1)[0], t.Context()
	must(m.Store(ctx, content))
	stuck := m.objects()[0]
	must(m.Store(ctx, content))
	if err := os.WriteFile(stuck+"-orphan", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	m.store.failing = "delete .*" + filepath.Base(stuck) + "$"
	if err := m.SweepAfter(ctx, 2*values.DefaultGrace); err == nil || len(m.objects()) != 1 {
		t.Errorf("error %v, and the store has %v", err, m.objects())
	}
	m.wantFindings("a failed sweep", "delete")
	m.store.failing = ""
	if err := m.SweepAfter(ctx, 2*values.DefaultGrace); err != nil || len(m.objects()) != 0 {
		t.Errorf("error %v, and the store has %v", err, m.objects())
	}
	m.wantFindings("a complete sweep", "")
}

func TestUploadQuota_PerCaller(t *testing.T) {
	m, ctx := start(t, 1)[0], t.Context()
	as := func(name string) context.Context {
		return registry.WithOptions(ctx, registry.CallOptions{Caller: &registry.Caller{Name: name, Role: registry.RoleApp}})
	}
	largest := registry.LargeValue{Size: registry.MaxValueBytes, SHA256: strings.Repeat("a", 64)}
	flood := func(when string, want int64) {
		t.Helper()
		var admitted atomic.Int64
		begin := func() {
			_, err := m.BeginUpload(as("flood"), largest)
			if err == nil {
				admitted.Add(1)
			} else if !errors.Is(err, registry.ErrOverloaded) || !strings.Contains(err.Error(), "--upload-quota") {
				t.Error(err)
			}
		}
		var calls sync.WaitGroup
		for range 16 {
			calls.Go(begin)
		}
		calls.Wait()
		for range 4 { // a concurrent upload can count twice for a moment
			begin()
		}
		if admitted.Load() != want {
			t.Errorf("%s: %d uploads were admitted, want %d", when, admitted.Load(), want)
		}
	}
	sweep := func(elapsed time.Duration) {
		if err := m.SweepAfter(ctx, elapsed); err != nil {
			t.Fatal(err)
		}
	}
	flood("at first", 4)
	must(m.Store(as("modest"), content))
	sweep(time.Minute)
	flood("after a minute", 0)
	sweep(2 * time.Hour)
	flood("after two hours", 4)
	if len(m.objects()) != 1 {
		t.Error("another caller's upload has expired early")
	}

	m.store.failing = "get"
	nodetest.Eventually(t, "an outage frees the quota", func() error {
		m.Probe(ctx)
		_, err := m.BeginUpload(as("flood"), largest)
		return err
	})
}

func TestUploadQuota_ReclaimsAbandonedUploads(t *testing.T) {
	m, ctx := start(t, 1)[0], t.Context()
	largest := registry.LargeValue{Size: registry.MaxValueBytes, SHA256: strings.Repeat("a", 64)}
	m.submit()
	must(m.Store(ctx, content))
	for range 3 {
		must(m.BeginUpload(ctx, largest))
	}
	m.ReclaimAfter(ctx, time.Hour) // nothing has been rejected yet
	for _, test := range []struct {
		name    string
		elapsed time.Duration
		objects int
		room    int
	}{
		{"new uploads stay", -time.Hour, 2, 0},
		{"a complete upload goes, and slow ones stay", time.Minute + time.Second, 1, 1},
		{"broken uploads go until half is free", 15 * time.Minute, 1, 2},
	} {
		begin := func() bool {
			_, err := m.BeginUpload(ctx, largest)
			return err == nil
		}
		if begin() {
			t.Fatalf("%s: the quota is not full", test.name)
		}
		m.ReclaimAfter(ctx, test.elapsed)
		room := 0
		for begin() {
			room++
		}
		if left := m.objects(); len(left) != test.objects || room != test.room {
			t.Errorf("%s: there is room for %d, and the store has %v", test.name, room, left)
		}
	}
}

func TestProbe_NearlyFullStore(t *testing.T) {
	m, ctx := start(t, 1)[0], t.Context()
	largest := registry.LargeValue{Size: registry.MaxValueBytes, SHA256: strings.Repeat("a", 64)}
	m.store.failing = "put .*/[0-9a-f]+$" // only the probe fits
	for range 6 {
		id, err := m.BeginUpload(ctx, largest)
		if err != nil {
			t.Fatalf("failed uploads have used up the quota: %v", err)
		}
		// The quota's clock has only milliseconds.
		begunMs := m.node.NowMs()
		nodetest.Eventually(t, "a later failure", func() error {
			if m.node.NowMs() < begunMs+5 {
				return errors.New("too early")
			}
			return nil
		})
		if _, err := m.PutValue(ctx, id, strings.NewReader("")); !errors.Is(err, registry.ErrOverloaded) {
			t.Fatal(err)
		}
		m.Probe(ctx)
	}
	m.wantFindings("a successful probe", "write")
	m.store.failing = ""
	must(m.Store(ctx, content))
	m.wantFindings("a successful upload", "")
}
