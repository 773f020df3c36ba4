//go:build unix && slow

package e2e_test

import (
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/testkit/issuertest"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/internal/testkit/release/releasetest"
	"github.com/holdfast-registry/holdfast/registry"
)

// A release's COMMIT.operations.zip has the same locks, people and retention rules twice: once only
// in the log, and once in a snapshot. Each of these directories holds toldFile, the data directory n1
// and, from format 7, that of the standby n2.
const (
	inLog      = "log"
	inSnapshot = "snapshot"
)

// toldOperations is what the clients of the release knew when its node was killed.
type toldOperations struct {
	Killed time.Time `json:"killed"`
	// Leases has the last lease of each lock.
	Leases map[string]registry.ProcessLease `json:"leases"`
}

// TestRecordTheOperationsOfARelease runs the node, the CLI and an application with locks that it has
// built from the release's commit, and packs what they leave.
func TestRecordTheOperationsOfARelease(t *testing.T) {
	r, dir := releasetest.ToRecord(t, *newRelease), t.TempDir()
	source, _ := buildRelease(t, r)
	locker := buildWorker(t, source, "locks")
	recordOperations(t, r, locker, dir, inLog)
	recordOperations(t, r, locker, dir, inSnapshot)
	pack(t, dir, r.Name()+".operations.zip")
}

// recordOperations leaves what TestStoredData_OperationsStayInEffect looks for.
func recordOperations(t *testing.T, r release.Release, locker, root, place string) {
	ctx, dir := t.Context(), filepath.Join(root, place)
	_, released := buildRelease(t, r)
	n := startSignInNode(t, localcluster.Options{Binary: released, Dir: dir, Place: unusedAddress})
	awaitFormat(t, n.cluster, r.Format)
	holdfast := func(command string) { n.run(t, released, strings.Fields(command)...) }

	var known toldOperations
	lock := func(names ...string) { noError(t, json.Unmarshal(n.run(t, locker, names...), &known.Leases)) }

	lock("held", "released", "temporary-held", "temporary-released-early", "semaphore", "semaphore")
	standby, err := n.cluster.Join()
	noError(t, err)
	addStandby(t, n.operator, standby)
	awaitDeletion(t, n.operator, "temporary-released-early")

	for _, person := range []string{"admitted", "blocked", "revoked"} {
		noError(t, n.signIn(t, n.idToken(person, time.Now())))
	}
	holdfast("person block oidc/corp/blocked")
	holdfast("person revoke oidc/corp/revoked")

	holdfast("retention set --completed 24h --failed 720h")
	holdfast("retention set --kind email --completed 24h --failed 720h --when-full-after 1m")
	holdfast("job submit email null --id canceled-email")
	holdfast("job cancel canceled-email")
	for _, kind := range []string{"invoice", "email"} {
		holdfast(fmt.Sprintf("job submit %[1]s null --id completed-%[1]s", kind))
		claimed, err := claimOne(ctx, n.operator, kind)
		noError(t, err)
		_, err = n.operator.CompleteProcess(ctx, claimed.Record.ID, success, claimed.Lease.Fence())
		noError(t, err)
	}

	lock("temporary-released")
	awaitSameState(t, n.cluster)
	if place == inSnapshot {
		for _, node := range n.cluster.Nodes() {
			noError(t, dialNodes(t, n.cluster, []*localcluster.Node{node}).TakeSnapshot(ctx))
		}
	}
	if _, err := n.operator.GetProcess(ctx, "temporary-released"); err != nil {
		t.Fatalf("the free temporary lock was deleted before the kill: %v", err)
	}
	for _, node := range n.cluster.Nodes() {
		noError(t, node.Kill())
		noError(t, os.Remove(node.LogPath()))
		taken, err := filepath.Glob(filepath.Join(node.DataDir, "snapshots", "*", "state.bin"))
		if err != nil || (len(taken) > 0) != (place == inSnapshot) {
			t.Fatalf("%s in the directory %s has the snapshots %q: %v", node.ID, place, taken, err)
		}
	}
	known.Killed = time.Now()
	text, err := json.MarshalIndent(known, "", "  ")
	noError(t, err)
	noError(t, os.WriteFile(filepath.Join(dir, toldFile), text, 0o600))
	noError(t, os.RemoveAll(filepath.Join(dir, "certs")))
}

// addStandby also updates the address of a node that is a standby already.
func addStandby(t *testing.T, operator *client.Client, standby *localcluster.Node) {
	t.Helper()
	nodetest.Eventually(t, standby.ID+" is a standby", func() error {
		return operator.AddStandby(t.Context(), standby.ID, standby.Addr)
	})
}

func awaitDeletion(t *testing.T, c *client.Client, id string) {
	t.Helper()
	nodetest.Eventually(t, id+" is deleted", func() error {
		if _, err := c.GetProcess(t.Context(), id); !errors.Is(err, registry.ErrNotFound) {
			return fmt.Errorf("reading it: %v", err)
		}
		return nil
	})
}

// signInNode is a cluster of one node with TLS. It admits the people of an issuer with the alias corp.
type signInNode struct {
	cluster     *localcluster.Cluster
	issuer      *issuertest.Issuer
	operator    *client.Client
	credentials client.TLSFiles
}

const issuersFile = `issuers:
  - alias: corp
    url: %s
    ca-file: %s
    audience: holdfast
    rules:
      - {group: staff, role: observer}
`

func startSignInNode(t *testing.T, options localcluster.Options) signInNode {
	t.Helper()
	issuer, dir := issuertest.Start(t), t.TempDir()
	config, caFile := filepath.Join(dir, "oidc.yaml"), filepath.Join(dir, "ca.pem")
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: issuer.Certificate().Raw})
	noError(t, os.WriteFile(caFile, ca, 0o600))
	noError(t, os.WriteFile(config, fmt.Appendf(nil, issuersFile, issuer.URL, caFile), 0o600))

	options.Nodes, options.TLS = 1, true
	options.Args = slices.Concat(options.Args, nodetest.FastFlags, []string{"--oidc-config", config})
	cluster, err := localcluster.NewCluster(options)
	noError(t, err)
	t.Cleanup(func() { cluster.Close() })
	noError(t, errors.Join(cluster.Start(), cluster.AwaitReady(t.Context())))

	credentials, err := cluster.Certificate("operator", certs.RoleOperator, certs.DefaultLife)
	noError(t, err)
	operator, err := client.Dial(cluster.Addrs(), client.WithTLS(credentials))
	noError(t, err)
	t.Cleanup(func() { operator.Close() })
	return signInNode{cluster, issuer, operator, credentials}
}

// run runs a client of the node as an operator, and returns its stdout.
func (n signInNode) run(t *testing.T, program string, args ...string) []byte {
	t.Helper()
	command := exec.CommandContext(t.Context(), program, args...)
	command.Env = append(os.Environ(), "HOLDFAST_ADDRS="+n.cluster.Addrs()[0],
		"HOLDFAST_TLS_CA="+n.credentials.CA, "HOLDFAST_TLS_CERT="+n.credentials.Cert, "HOLDFAST_TLS_KEY="+n.credentials.Key)
	command.Stderr = t.Output()
	output, err := command.Output()
	if err != nil {
		t.Fatalf("%s: %v", command, err)
	}
	return output
}

func (n signInNode) idToken(person string, issued time.Time) string {
	return n.issuer.Sign(issuertest.Claims{"sub": person, "groups": "staff", "iat": issued.Unix(), "exp": issued.Add(time.Hour).Unix()})
}

// signIn returns the error of a read with an ID token.
func (n signInNode) signIn(t *testing.T, idToken string) error {
	t.Helper()
	c, err := client.Dial(n.cluster.Addrs(), client.WithTLS(client.TLSFiles{CA: n.credentials.CA}), client.WithToken(idToken))
	noError(t, err)
	defer c.Close()
	_, err = c.GetProcess(t.Context(), "held")
	return err
}
