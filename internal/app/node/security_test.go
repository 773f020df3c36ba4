package node_test

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// secured is a cluster with certificates.
type secured struct {
	*nodetest.Cluster
	dir       string
	authority *certs.Authority
	// nodeLife is how long the first certificates of the nodes are valid.
	nodeLife time.Duration
}

func startSecured(t *testing.T, nodes int, changes ...func(*node.Config)) *secured {
	t.Helper()
	s, secure := newSecured(t, time.Hour)
	s.Cluster = nodetest.StartWithFixedLeader(t, nodes, func(config *node.Config) {
		secure(config)
		for _, change := range changes {
			change(config)
		}
	})
	return s
}

func startSecuredWithElections(t *testing.T, nodes int, nodeLife time.Duration) *secured {
	t.Helper()
	s, secure := newSecured(t, nodeLife)
	s.Cluster = nodetest.Start(t, nodes, secure)
	return s
}

// newSecured creates a CA. The function gives a node its certificate.
func newSecured(t *testing.T, nodeLife time.Duration) (*secured, func(*node.Config)) {
	t.Helper()
	authority, err := certs.NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	s := &secured{dir: t.TempDir(), authority: authority, nodeLife: nodeLife}
	if err := authority.Pair().Create(s.file("ca"), s.file("ca-key")); err != nil {
		t.Fatal(err)
	}
	return s, func(c *node.Config) {
		c.TLS = s.issue(t, c.ID, certs.RoleNode)
		c.HTTPAddr = "127.0.0.1:0"
	}
}

func (s *secured) file(name string) string { return filepath.Join(s.dir, name+".pem") }

func (s *secured) issue(t *testing.T, name, role string) certs.Files {
	t.Helper()
	files := certs.Files{CA: s.file("ca"), Cert: s.file(name), Key: s.file(name + "-key")}
	life := time.Hour
	if role == certs.RoleNode {
		life = s.nodeLife
	}
	pair, err := s.authority.Issue(certs.Subject{Name: name, Role: role}, []string{"127.0.0.1"}, life)
	if err == nil {
		err = pair.Create(files.Cert, files.Key)
	}
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// dial returns a client that stays with one node, so that its calls are handed on
// by a follower.
func (s *secured) dial(t *testing.T, at int, options ...client.Option) *client.Client {
	t.Helper()
	c, err := client.Dial([]string{s.Peers[at].Addr}, append([]client.Option{client.WithRetryTimeout(5 * time.Second)}, options...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func (s *secured) with(t *testing.T, name, role string) client.Option {
	return client.WithTLS(client.TLSFiles(s.issue(t, name, role)))
}

// get asks a node over HTTPS, with a token unless it is "".
func (s *secured) get(t *testing.T, at int, path, token string) (status int, text string) {
	t.Helper()
	source, err := certs.Open(certs.Files{CA: s.file("ca")})
	if err != nil {
		t.Fatal(err)
	}
	plain := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: source.Roots()}}}
	defer plain.CloseIdleConnections()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+s.Nodes[at].HTTPAddr()+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	response, err := plain.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, string(body)
}

func wantCode(t *testing.T, what string, err error, code registry.Code) {
	t.Helper()
	if registry.CodeOf(err) != code {
		t.Errorf("%s: %v, want %v", what, err, code)
	}
}

// TestWhoMayDoWhat runs a cluster with certificates, and asks it through the leader
// and through a follower.
func TestWhoMayDoWhat(t *testing.T) {
	t.Parallel()
	s := startSecured(t, 3)
	leader := s.AwaitLeader()
	follower := (leader + 1) % 3
	ctx := t.Context()
	operator := s.dial(t, leader, s.with(t, "ann", certs.RoleOperator))
	if _, err := operator.RegisterProcess(ctx, registration("p")); err != nil {
		t.Fatal(err)
	}
	// The token is known to the leader before the follower.
	secret, token, err := operator.CreateToken(ctx, registry.TokenRequest{Name: "emails", Role: registry.RoleApp, Kinds: []string{"email"}, TTLMs: 60_000})
	if err != nil {
		t.Fatal(err)
	}
	observer, app := s.with(t, "olga", certs.RoleObserver), s.with(t, "worker", certs.RoleApp)
	ca := client.WithTLS(client.TLSFiles{CA: s.file("ca")})
	for _, at := range []int{leader, follower} {
		emails := s.dial(t, at, ca, client.WithToken(secret))
		email := registration("email-" + s.Peers[at].ID)
		email.Identity.Kind = "email"
		if _, err := emails.RegisterProcess(ctx, email); err != nil {
			t.Error(err)
		}
		_, err := emails.GetProcess(ctx, "p")
		wantCode(t, "a process of another kind", err, registry.CodePermissionDenied)
		list, err := emails.ListProcesses(ctx, registry.ProcessListFilter{}, registry.PageRequest{})
		if err != nil || len(list.Items) == 0 || list.Items[0].Identity.Kind != "email" {
			t.Errorf("a list shows %+v, %v", list.Items, err)
		}
		_, _, err = emails.CreateToken(ctx, registry.TokenRequest{Name: "x", Role: registry.RoleOperator, TTLMs: 1})
		wantCode(t, "an app that makes an operator", err, registry.CodePermissionDenied)

		looks := s.dial(t, at, observer)
		if _, err := looks.GetProcess(ctx, "p"); err != nil {
			t.Error(err)
		}
		_, err = looks.RegisterProcess(ctx, registration("q"))
		wantCode(t, "an observer that writes", err, registry.CodePermissionDenied)

		works := s.dial(t, at, app)
		if _, err := works.RegisterProcess(ctx, registration("p")); err != nil {
			t.Error(err)
		}
		_, err = works.PruneTerminalProcesses(ctx, 1)
		wantCode(t, "an app that prunes", err, registry.CodePermissionDenied)

		_, err = s.dial(t, at, ca).GetProcess(ctx, "p")
		wantCode(t, "nobody", err, registry.CodeUnauthenticated)
		_, err = s.dial(t, at, ca, client.WithToken("holdfast_guessed")).GetProcess(ctx, "p")
		wantCode(t, "a guessed token", err, registry.CodeUnauthenticated)
		if _, err := s.dial(t, at, client.WithRetryTimeout(0)).GetProcess(ctx, "p"); err == nil {
			t.Error("a client without TLS was answered")
		}
		if _, err := s.dial(t, at, s.with(t, "n9-"+s.Peers[at].ID, certs.RoleNode)).GetProcess(ctx, "p"); err == nil {
			t.Error("the certificate of a node was taken for a client")
		}
	}

	// Both have a watch: one ends with the token.
	watching := s.dial(t, follower, ca, client.WithToken(secret))
	watch := watching.WatchEvents(registry.EventWatch{ProcessID: "email-" + s.Peers[leader].ID})
	ended := make(chan error, 1)
	go func() {
		_, err := watch.Next(ctx)
		ended <- err
	}()
	if err := operator.RevokeToken(ctx, token.ID); err != nil {
		t.Fatal(err)
	}
	_, err = s.dial(t, leader, ca, client.WithToken(secret)).RegisterProcess(ctx, registration("late"))
	wantCode(t, "a revoked token", err, registry.CodeUnauthenticated)
	select {
	case err := <-ended:
		wantCode(t, "a watch of a revoked token", err, registry.CodeUnauthenticated)
	case <-time.After(nodetest.Patience):
		t.Error("the watch of a revoked token goes on")
	}
}

// TestASessionHasWhatItWasGranted: a grant is a capability for a token of its scope.
func TestASessionHasWhatItWasGranted(t *testing.T) {
	t.Parallel()
	s := startSecured(t, 1)
	ctx := t.Context()
	app := s.dial(t, 0, s.with(t, "worker", certs.RoleApp))
	scope := registry.SessionScope{SessionID: "s"}
	for _, id := range []string{"granted", "other"} {
		if _, err := app.RegisterProcess(ctx, registration(id)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := app.GrantHandle(ctx, scope, "granted", registry.ProcessHandleDescriptor{}); err != nil {
		t.Fatal(err)
	}
	secret, _, err := app.CreateToken(ctx, registry.TokenRequest{Name: "agent", Role: registry.RoleSession, Scope: &scope, TTLMs: 60_000})
	if err != nil {
		t.Fatal(err)
	}
	session := s.dial(t, 0, client.WithTLS(client.TLSFiles{CA: s.file("ca")}), client.WithToken(secret))
	must(app.ClaimProcessLease(ctx, "granted", registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "1"}, 60_000))
	if view := must(session.GetProcess(registry.WithView(ctx), "granted")).View; view.Phase != registry.PhaseRunning || view.Holder != "" {
		t.Errorf("a session may not read leases, and has the view %+v", view)
	}
	note := registry.ProcessEventAppendRequest{EventType: "note", Payload: registry.JSON(`{}`)}
	for _, request := range []registry.ProcessEventAppendRequest{note, registry.CancelRequest("granted", nil)} {
		if _, err := session.AppendEvent(ctx, "granted", request, nil); err != nil {
			t.Error(err)
		}
		_, err = session.AppendEvent(ctx, "other", request, nil)
		wantCode(t, "a signal to what was not granted", err, registry.CodePermissionDenied)
	}
	_, err = session.GetProcess(ctx, "other")
	wantCode(t, "a look at what was not granted", err, registry.CodePermissionDenied)
	_, err = session.CompleteProcess(ctx, "granted", registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}, nil)
	wantCode(t, "a session that ends a process", err, registry.CodePermissionDenied)
	grants, err := session.ListHandleGrants(ctx, scope, registry.PageRequest{})
	if err != nil || len(grants.Items) != 1 {
		t.Errorf("its grants: %+v, %v", grants, err)
	}
	_, err = session.ListHandleGrants(ctx, registry.SessionScope{SessionID: "t"}, registry.PageRequest{})
	wantCode(t, "the grants of another session", err, registry.CodePermissionDenied)

	if err := app.RevokeHandle(ctx, scope, "granted"); err != nil {
		t.Fatal(err)
	}
	_, err = session.GetProcess(ctx, "granted")
	wantCode(t, "a look after the grant was revoked", err, registry.CodePermissionDenied)
}

// TestHTTPAsksWhoCalls: health is a yes or no for everybody, the rest is for those
// who may see it.
func TestHTTPAsksWhoCalls(t *testing.T) {
	t.Parallel()
	s := startSecured(t, 1)
	token := s.tokens(t)
	secret := token(registry.RoleObserver)
	for _, test := range []struct {
		path, token string
		status      int
	}{
		{"/healthz", "", http.StatusOK}, {"/readyz", "", http.StatusOK},
		{"/api/v1/WatchEvents?process_id=nobody", "", http.StatusUnauthorized}, {"/api/v1/WatchEvents?process_id=nobody", secret, http.StatusNotFound},
		{"/metrics", "", http.StatusUnauthorized}, {"/metrics", "guessed", http.StatusUnauthorized}, {"/metrics", secret, http.StatusOK},
		{"/metrics", token(registry.RoleMonitor), http.StatusOK}, {"/metrics", token(registry.RoleSubmitter), http.StatusForbidden},
		{"/metrics", token(registry.RoleObserver, "mail"), http.StatusForbidden}, {"/metrics", token(registry.RoleObserver, "mail*"), http.StatusForbidden},
	} {
		if status, _ := s.get(t, 0, test.path, test.token); status != test.status {
			t.Errorf("%s with the token %q: %d", test.path, test.token, status)
		}
	}
	if _, err := http.Get("http://" + s.Nodes[0].HTTPAddr() + "/healthz"); err == nil {
		// Go's server answers plain HTTP on a TLS port with 400.
		t.Log("plain HTTP was answered")
	}
}

// TestANodeTellsAboutItselfWithoutALeader: who watches a cluster has a token, and needs to
// see what is left of it.
func TestANodeTellsAboutItselfWithoutALeader(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	s := startSecuredWithElections(t, 3, time.Hour)
	operator := s.dial(t, 0, s.with(t, "ann", certs.RoleOperator))
	secret, _, err := operator.CreateToken(t.Context(), registry.TokenRequest{Name: "prometheus", Role: registry.RoleObserver, TTLMs: 600_000})
	if err != nil {
		t.Fatal(err)
	}
	nodetest.Eventually(t, "the node knows the token", func() error {
		if s.Nodes[0].TokenOf(secret) == nil {
			return errors.New("not yet")
		}
		return nil
	})
	s.Stop(1)
	s.Stop(2)
	nodetest.Eventually(t, "the node does not trust what it knows of tokens", func() error {
		if s.Nodes[0].TokenOf(secret) != nil {
			return errors.New("it heard a leader a moment ago")
		}
		return nil
	})
	if status, text := s.get(t, 0, "/metrics", secret); status != http.StatusOK || !strings.Contains(text, "\nholdfast_raft_leader 0\n") {
		t.Errorf("/metrics answers %d: %.200s", status, text)
	}
	if _, text := s.get(t, 0, "/readyz", secret); !strings.Contains(text, "n2") {
		t.Errorf("/readyz does not say who is missing: %s", text)
	}
	observer := s.dial(t, 0, client.WithTLS(client.TLSFiles{CA: s.file("ca")}), client.WithToken(secret))
	if status, err := observer.ClusterStatus(t.Context()); err != nil || len(status.Findings) == 0 {
		t.Errorf("the status is %+v, %v", status, err)
	}
	_, err = observer.GetProcess(registry.WithReadLevel(t.Context(), registry.Stale), "p")
	wantCode(t, "a look at the state", err, registry.CodeNoLeader)
}

// TestANodeNeedsACertificateOfItsOwn: one of another CA, of another name or of a
// client does not let a node in.
func TestANodeNeedsACertificateOfItsOwn(t *testing.T) {
	t.Parallel()
	s := startSecured(t, 1)
	foreign, err := certs.NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	operator := s.dial(t, 0, s.with(t, "ann", certs.RoleOperator))
	own := s.authority
	for i, wrong := range []struct {
		authority  *certs.Authority
		name, role string
	}{{foreign, "n2", certs.RoleNode}, {own, "n7", certs.RoleNode}, {own, "n2", certs.RoleApp}} {
		addr := nodetest.FreeAddrs(t, 1)[0]
		s.authority = wrong.authority
		files := s.issue(t, wrong.name, wrong.role)
		s.authority = own
		joining, err := node.Start(t.Context(), node.Config{ID: "n2", DataDir: t.TempDir(), Addr: addr, Advertise: addr, TLS: files, Timing: nodetest.FastTiming})
		if err == nil {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			err = operator.AddMember(ctx, "n2", addr, false)
			cancel()
			joining.Close(context.Background())
		}
		if err == nil || errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("node %d was let in, or not refused: %v", i, err)
		}
		for _, file := range []string{files.Cert, files.Key} {
			removeFile(t, file)
		}
	}
}

func removeFile(t *testing.T, path string) {
	t.Helper()
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
}

// TestCallersInOneStreamStayApart has callers of all sorts at a follower, which hands
// their calls on to the leader in a stream that they share.
func TestCallersInOneStreamStayApart(t *testing.T) {
	t.Parallel()
	s := startSecured(t, 3)
	leader := s.AwaitLeader()
	follower := s.Peers[(leader+1)%3].Addr
	ctx := t.Context()
	operator := s.dial(t, leader, s.with(t, "ann", certs.RoleOperator))
	if _, err := operator.RegisterProcess(ctx, registration("p")); err != nil {
		t.Fatal(err)
	}
	token := func(name string, request registry.TokenRequest) string {
		t.Helper()
		request.Name, request.TTLMs = name, 60_000
		secret, _, err := operator.CreateToken(ctx, request)
		if err != nil {
			t.Fatal(err)
		}
		return secret
	}
	looks := token("looks", registry.TokenRequest{Role: registry.RoleObserver})
	ca := client.WithTLS(client.TLSFiles{CA: s.file("ca")})
	var callers sync.WaitGroup
	for _, who := range []struct {
		name              string
		options           []client.Option
		mayRead, mayWrite bool
	}{
		{"an app with a certificate", []client.Option{s.with(t, "worker", certs.RoleApp)}, true, true},
		{"an observer with a certificate", []client.Option{s.with(t, "olga", certs.RoleObserver)}, true, false},
		{"an observer with a token", []client.Option{ca, client.WithToken(looks)}, true, false},
		{"a token for another kind", []client.Option{ca, client.WithToken(token("emails", registry.TokenRequest{Role: registry.RoleApp, Kinds: []string{"email"}}))}, false, false},
	} {
		c := dialOnly(t, follower, who.options...)
		callers.Go(func() {
			for end := time.Now().Add(time.Second); time.Now().Before(end); {
				_, err := c.GetProcess(ctx, "p")
				if want := map[bool]registry.Code{false: registry.CodePermissionDenied}[who.mayRead]; registry.CodeOf(err) != want {
					t.Errorf("%s reads: %v", who.name, err)
				}
				_, err = c.RegisterProcess(ctx, registration("p"))
				if want := map[bool]registry.Code{false: registry.CodePermissionDenied}[who.mayWrite]; registry.CodeOf(err) != want {
					t.Errorf("%s writes: %v", who.name, err)
				}
			}
		})
	}
	callers.Wait()
	if _, text := s.get(t, leader, "/metrics", looks); !strings.Contains(text, `method="holdfast.v1.Pipeline/Carry",server="node"`) {
		t.Error("the calls were handed on one by one")
	}
}
