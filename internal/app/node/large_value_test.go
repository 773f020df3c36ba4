package node_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/s3test"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/httpapi"
	"github.com/holdfast-registry/holdfast/work"
)

var (
	document     = strings.Repeat("d", 2*registry.MaxJSONBytes)
	documentJSON = `"` + document + `"`
)

func startWithValues(t *testing.T, n int, change func(*node.Config)) (*nodetest.Cluster, *client.Client) {
	nodes := nodetest.Start(t, n, func(c *node.Config) { withHTTP(c); change(c) })
	return nodes, dialAll(t, nodes)
}

func objectsIn(dir string) []string { return must(filepath.Glob(filepath.Join(dir, "*", "*"))) }

func TestLargeValuesOverHTTP(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	dir := t.TempDir()
	nodes, _ := startWithValues(t, 3, func(c *node.Config) { c.ValueStore = dir; c.ClientLimits.RequestBytes = 4 << 20 })
	url := func(i int, call string) string { return "http://" + nodes.Nodes[i].HTTPAddr() + httpapi.Prefix + call }
	value := `"` + strings.Repeat(document, 4) + `"` // more than a node holds of unfinished requests
	described := rules.DescribeValue([]byte(value))
	var begun struct {
		ID string `json:"upload_id"`
	}
	_, text := send(t, "POST", url(0, "BeginUpload"), fmt.Sprintf(`{"size": %d, "sha256": %q}`, described.Size, described.SHA256))
	if err := json.Unmarshal([]byte(text), &begun); err != nil {
		t.Fatal(text)
	}
	upload := func(id, data string) (int, string) {
		response, text := send(t, "POST", url(1, "UploadValue?upload_id="+id), data, "Content-Type", "application/octet-stream")
		return response.StatusCode, text
	}
	for _, wrong := range []string{"", value[:len(value)-1], value + " ", strings.Replace(value, "d", "e", 1)} {
		if status, text := upload(begun.ID, wrong); status != http.StatusBadRequest || len(objectsIn(dir)) > 0 {
			t.Fatalf("%d other bytes: %d: %s; the store has %v", len(wrong), status, text, objectsIn(dir))
		}
	}
	if status, text := upload("unknown", value); status != http.StatusNotFound {
		t.Errorf("an unknown upload: %d: %s", status, text)
	}
	_, receipt := upload(begun.ID, value)
	for id, status := range []int{http.StatusOK, http.StatusNotFound} {
		if response, text := send(t, "POST", url(2, "SubmitJobs"), fmt.Sprintf(`{"jobs": [{"kind": "k", "id": "%d", "large_input": %s}]}`, id, receipt)); response.StatusCode != status {
			t.Fatalf("submission %d: %s: %s", id, response.Status, text)
		}
	}
	for i := range nodes.Nodes {
		if _, text := send(t, "GET", url(i, "ReadValue?job_id=0&entry=input"), ""); text != value {
			t.Errorf("node %d returns %.200s", i, text)
		}
		plain, _ := send(t, "POST", url(i, "GetProcess"), `{"process_id": "0"}`)
		_, record := send(t, "POST", url(i, "GetProcess"), `{"process_id": "0"}`, "Holdfast-Accept", "large-values")
		if plain.StatusCode != http.StatusNotImplemented || !strings.Contains(record, `"large_input":{"size":`) || strings.Contains(record, "receipt") {
			t.Errorf("node %d: %s without the header, and with it: %s", i, plain.Status, record)
		}
	}

	if err := os.WriteFile(objectsIn(dir)[0], []byte(strings.Replace(value, "d", "e", 1)), 0o600); err != nil {
		t.Fatal(err)
	}
	response := must(http.Get(url(0, "ReadValue?job_id=0&entry=input")))
	defer response.Body.Close()
	if _, err := io.ReadAll(response.Body); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("reading a changed value: %v", err)
	}
}

// Covers G19.
func TestAChangedOrMissingValueIsAnError(t *testing.T) {
	t.Parallel()
	nodes, c := startWithValues(t, 1, func(*node.Config) {})
	must(work.Submit(t.Context(), c, "k", document, work.ID("job")))
	at, object := registry.ValueLocation{ProcessID: "job", Entry: registry.EntryInput}, objectsIn(filepath.Join(nodes.Dir(0), "values"))[0]
	if string(must(c.ReadValue(t.Context(), at))) != documentJSON {
		t.Error("the value differs")
	}
	for _, changed := range []string{strings.Replace(documentJSON, "d", "e", 1), documentJSON + " ", documentJSON[:1000]} {
		if err := os.WriteFile(object, []byte(changed), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := c.ReadValue(t.Context(), at)
		wantCode(t, "a changed value", err, registry.CodeCorrupt)
	}
	removeFile(t, object)
	_, err := c.ReadValue(t.Context(), at)
	wantCode(t, "a missing value", err, registry.CodeCorrupt)
}

func TestAnEmptyMountPointIsAnOutage(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	dir, away := filepath.Join(t.TempDir(), "values"), filepath.Join(t.TempDir(), "away")
	nodes, c := startWithValues(t, 1, func(c *node.Config) { c.ValueStore = dir })
	awaitGauge := func(value string) {
		nodetest.Eventually(t, "the store's health", func() error {
			if _, text := get(t, "http://"+nodes.Nodes[0].HTTPAddr()+"/metrics"); !strings.Contains(text, `holdfast_value_store_up{operation="read"} `+value) {
				return errors.New("the gauge is not " + value)
			}
			return nil
		})
	}
	must(work.Submit(t.Context(), c, "k", document, work.ID("job")))
	if err := errors.Join(os.Rename(dir, away), os.Mkdir(dir, 0o700)); err != nil {
		t.Fatal(err)
	}
	at := registry.ValueLocation{ProcessID: "job", Entry: registry.EntryInput}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	written := make(chan error)
	go func() { _, err := work.Submit(ctx, c, "k", document); written <- err }()
	if _, err := c.ReadValue(ctx, at); err == nil || registry.CodeOf(err) == registry.CodeCorrupt {
		t.Errorf("a read: %v", err)
	}
	if <-written == nil {
		t.Error("a write has succeeded")
	}
	awaitGauge("0")
	if err := errors.Join(os.Remove(dir), os.Rename(away, dir)); err != nil {
		t.Fatal(err)
	}
	must(c.ReadValue(t.Context(), at))
	awaitGauge("1")
	must(work.Submit(t.Context(), c, "k", document))
}

func TestANodeWithValuesOfItsOwnStaysAlone(t *testing.T) {
	t.Parallel()
	nodes, c := startWithValues(t, 1, func(*node.Config) {})
	must(work.Submit(t.Context(), c, "k", document))
	joining := nodes.Peers[nodes.Join()]
	if err := c.AddMember(t.Context(), joining.ID, joining.Addr, false); !errors.Is(err, registry.ErrInvalidArgument) || !strings.Contains(err.Error(), "value-store copy") {
		t.Error(err)
	}
}

func TestWithoutAStoreTheErrorNamesTheSetting(t *testing.T) {
	t.Parallel()
	_, c := startWithValues(t, 3, func(*node.Config) {})
	if _, err := work.Submit(t.Context(), c, "k", document); !errors.Is(err, registry.ErrTooLarge) || !strings.Contains(err.Error(), "--value-store") {
		t.Error(err)
	}
}

// Covers G19.
func TestTheSweepDeletesOnlyWhatNoJobNeeds(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	const grace = time.Second
	dir := t.TempDir()
	_, c := startWithValues(t, 1, func(c *node.Config) { c.ValueStore, c.ValueGrace = dir, grace })
	must(work.Submit(t.Context(), c, "k", document, work.ID("kept")))
	kept := objectsIn(dir)[0]
	must(work.Submit(t.Context(), c, "k", document, work.ID("deleted")))
	unused := must(c.StoreValue(t.Context(), registry.JSON(documentJSON)))
	foreign := filepath.Join(dir, "another-cluster", "value")
	if err := errors.Join(os.Mkdir(filepath.Dir(foreign), 0o700), os.WriteFile(foreign, nil, 0o600), os.WriteFile(filepath.Join(filepath.Dir(kept), "orphan"), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	awaitObjects := func(count int) {
		nodetest.Eventually(t, "the sweep", func() error {
			if left := objectsIn(dir); len(left) != count {
				return fmt.Errorf("the store has %v", left)
			}
			return nil
		})
	}
	awaitObjects(3)
	_, err := work.Submit(t.Context(), c, "k", unused.Placeholder(), func(r *registry.ProcessRegistration) { r.LargeInput = &unused })
	if !rules.UploadExpired(err) {
		t.Errorf("a reference to an upload that was swept: %v", err)
	}

	// The grace period counts from the job's deletion, however old the object is.
	if err := work.Cancel(t.Context(), c, "deleted", ""); err != nil {
		t.Fatal(err)
	}
	pruned := time.Now()
	must(c.PruneTerminalProcesses(t.Context(), ^uint64(0)))
	awaitObjects(2)
	if time.Since(pruned) < grace {
		t.Errorf("the value was deleted %v after its job", time.Since(pruned))
	}
	must(os.Stat(kept))
	must(os.Stat(foreign))
}

func TestAJobOutlastsAnOutageOfTheBucket(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	bucket := s3test.Start(t)
	var delayed atomic.Bool
	nodes, c := startWithValues(t, 3, func(c *node.Config) {
		c.ValueStore = bucket.Location
		c.Logger = slog.New(slog.NewTextHandler(writerFunc(func(line []byte) {
			if strings.Contains(string(line), "value store is unavailable") {
				delayed.Store(true)
			}
		}), nil))
	})
	largest := strings.Repeat("x", registry.MaxValueBytes-2)
	var steps atomic.Int64
	w := work.NewWorker(c, work.WithLogger(nodetest.Logger(t)))
	work.Handle(w, "k", func(ctx context.Context, run *work.Run, in string) (string, error) {
		fetched, err := work.Do(ctx, run, "fetch", func(context.Context) (string, error) {
			steps.Add(1)
			bucket.SetReachable(false)
			return largest, nil
		})
		if err == nil {
			_, err = work.OnSignal[any](ctx, run, "go").Await(ctx)
		}
		return fmt.Sprint(fetched == largest, in), err
	})
	go w.Run(t.Context())
	must(work.Submit(t.Context(), c, "k", document, work.ID("job")))
	nodetest.Eventually(t, "the upload fails", func() error {
		if !delayed.Load() {
			return errors.New("no node has noticed the outage")
		}
		return nil
	})
	nodes.Stop(nodes.AwaitLeader())
	bucket.SetReachable(true)
	for job, err := range work.Watch(t.Context(), c, "job") {
		if must(job, err).Runs.Parked != nil {
			break
		}
	}
	if err := work.Signal(t.Context(), c, "job", "go", nil); err != nil {
		t.Fatal(err)
	}
	result, runs := must(work.Await[string](t.Context(), c, "job")), must(work.Status(t.Context(), c, "job")).Runs
	if result != "true"+document || steps.Load() != 1 || runs.Failures != 0 {
		t.Errorf("the result is %.20s after %d runs of the step and %d failures", result, steps.Load(), runs.Failures)
	}
}

type writerFunc func([]byte)

func (w writerFunc) Write(p []byte) (int, error) { w(p); return len(p), nil }
