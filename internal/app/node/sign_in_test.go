package node_test

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/app/oidc"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/testkit/calltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/issuertest"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/work"
)

type claims = issuertest.Claims

// company is a cluster whose people sign in. Each role has a group of its name, and the groups "mail-ROLE"
// are restricted to the kind mail.
type company struct {
	*secured
	issuer   *issuertest.Issuer
	operator *client.Client
	clock    skippingClock
	log      lockedBuffer
	// rules is shared with the nodes.
	rules []oidc.Rule
}

// skippingClock is the system's clock, plus the time that a test has skipped.
type skippingClock struct{ skippedMs atomic.Uint64 }

func (c *skippingClock) WallMs() uint64 { return cluster.SystemClock().WallMs() + c.skippedMs.Load() }
func (c *skippingClock) BootMs() uint64 { return cluster.SystemClock().BootMs() + c.skippedMs.Load() }

type lockedBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *lockedBuffer) Write(line []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(line)
}

func (b *lockedBuffer) count(part string) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Count(b.text.String(), part)
}

func startCompany(t *testing.T, nodes int) *company {
	s, secure := newSecured(t, 24*time.Hour)
	c := &company{secured: s, issuer: issuertest.Start(t)}
	for role := registry.RoleOperator; role.Known(); role++ {
		if role != registry.RoleSession {
			c.rules = append(c.rules, oidc.Rule{Group: role.String(), Role: role}, oidc.Rule{Group: "mail-" + role.String(), Role: role, Kinds: []string{"mail"}})
		}
	}
	s.Cluster = nodetest.StartWithFixedLeader(t, nodes, func(config *node.Config) {
		secure(config)
		config.Clock = &c.clock
		config.Logger = slog.New(slog.NewMultiHandler(config.Logger.Handler(), slog.NewTextHandler(&c.log, nil)))
		config.Issuers = []oidc.Issuer{{Alias: "corp", URL: c.issuer.URL, Audience: issuertest.Audience, GroupsClaim: []string{"groups"}, RootCAs: c.issuer.RootCAs(), Rules: c.rules}}
	})
	c.operator = s.dial(t, 0, s.with(t, "root", certs.RoleOperator))
	return c
}

func (c *company) position(t *testing.T) (position fsm.Position) {
	if err := c.Nodes[c.AwaitLeader()].Read(t.Context(), func(v fsm.View) { position = v.Position() }); err != nil {
		t.Fatal(err)
	}
	return position
}

func (c *company) idToken(name string, groups ...string) string {
	return c.issuer.Sign(claims{"sub": name, "groups": groups})
}

func (c *company) person(t *testing.T, name string, groups ...string) *client.Client {
	return c.dial(t, len(c.Nodes)-1, client.WithTLS(client.TLSFiles{CA: c.file("ca")}), client.WithToken(c.idToken(name, groups...)))
}

// everyNode checks the result of a read by gRPC and by HTTP on each node.
func (c *company) everyNode(t *testing.T, what, idToken string, code registry.Code) {
	t.Helper()
	for i := range c.Nodes {
		caller := c.raw(t, i).With(idToken)
		var err error
		// On a stalled machine, the first call can give up on the fetch of the keys.
		nodetest.Eventually(t, what+" gets a final response", func() error {
			err = caller.GRPC(t.Context(), pb.Registry_ListQuestions_FullMethodName, []byte{})
			if got := registry.CodeOf(err); got != code && (got == registry.CodeOverloaded || got == registry.CodeNoLeader) {
				return err
			}
			return nil
		})
		wantCode(t, what+" by gRPC", err, code)
		wantCode(t, what+" by HTTP", caller.HTTP(t.Context(), "ListQuestions", []byte("{}")), code)
	}
}

func TestSignIn_EveryNodeRejectsInvalidIDTokens(t *testing.T) {
	t.Parallel()
	c := startCompany(t, 3)
	with := func(claim string, value any) string { return c.issuer.Sign(claims{"groups": "operator", claim: value}) }
	in := func(d time.Duration) int64 { return time.Now().Add(d).Unix() }
	parts, other := strings.Split(c.idToken("ann", "operator"), "."), strings.Split(c.idToken("ann", "observer"), ".")
	for what, idToken := range map[string]string{
		"another issuer":        with("iss", c.issuer.URL+"/other"),
		"another audience":      with("aud", "other"),
		"a wiki's access token": c.issuer.Sign(claims{"groups": "operator", "typ": "Bearer", "azp": "wiki"}),
		"no audience":           with("aud", nil),
		"no signature":          base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"none"}`)) + "." + parts[1] + ".",
		"a shared secret":       c.issuer.SignWith(jose.HS256, bytes.Repeat([]byte("shared"), 6), claims{"groups": "operator"}),
		"another key":           c.issuer.SignWith(jose.ES256, issuertest.NewKey(t), claims{"groups": "operator"}),
		"another payload":       other[0] + "." + parts[1] + "." + other[2],
		"an expired token":      with("exp", in(-time.Second)),
		"no expiry":             with("exp", nil),
		"not valid yet":         with("nbf", in(time.Hour)),
		"issued in the future":  with("iat", in(time.Hour)),
		"issued eight days ago": with("iat", in(-8*24*time.Hour)),
		"no time of issue":      with("iat", nil),
		"no subject":            with("sub", nil),
		"no JWT":                "a.b.c",
	} {
		c.everyNode(t, what, idToken, registry.CodeUnauthenticated)
	}
	c.everyNode(t, "no rule", c.idToken("eve", "sales"), registry.CodePermissionDenied)
	if tokens := must(c.operator.ListTokens(t.Context())); len(tokens) > 0 {
		t.Errorf("the tokens are %+v", tokens)
	}

	c.everyNode(t, "a valid token", c.idToken("ann", "operator"), 0)
	if signIns := c.log.count(`msg="signed in"`); signIns != 1 {
		t.Errorf("%d sign-ins, want one for all nodes", signIns)
	}
}

func TestSignIn_RejectedIDTokenCausesNoWrite(t *testing.T) {
	t.Parallel()
	c := startCompany(t, 1)
	revoked := c.idToken("ann", "observer")
	wantCode(t, "revoking", c.operator.RevokePerson(t.Context(), "oidc/corp/ann", false), 0)
	// An idle leader writes a few entries of its own, so one quiet round is the proof.
	nodetest.Eventually(t, "a round without a write", func() error {
		before := c.position(t).Index
		c.everyNode(t, "a revoked token", revoked, registry.CodeUnauthenticated)
		c.everyNode(t, "another audience", c.issuer.Sign(claims{"aud": "other"}), registry.CodeUnauthenticated)
		c.everyNode(t, "no rule", c.idToken("eve"), registry.CodePermissionDenied)
		if c.position(t).Index != before {
			return errors.New("the log has grown")
		}
		return nil
	})
}

func TestSignIn_WithoutIssuersIsAnInvalidToken(t *testing.T) {
	t.Parallel()
	caller := startSecured(t, 1).raw(t, 0).With(issuertest.Start(t).Sign(nil))
	wantCode(t, "an ID token", caller.HTTP(t.Context(), "ListQuestions", []byte("{}")), registry.CodeUnauthenticated)
}

func TestSignIn_HangingIssuerBlocksNobodyElse(t *testing.T) {
	t.Parallel()
	c := startCompany(t, 3)
	c.issuer.Fault.Store(new(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })))
	follower := c.raw(t, (c.AwaitLeader()+1)%3)
	wantCode(t, "signing in", follower.With(c.idToken("ann", "operator")).HTTP(t.Context(), "ListQuestions", []byte("{}")), registry.CodeOverloaded)
	c.everyNode(t, "an ordinary token", c.tokens(t)(registry.RoleObserver), 0)
}

// Covers G24.
func TestSignIn_PeopleAndGroupsApprove(t *testing.T) {
	t.Parallel()
	c, ctx := startCompany(t, 3), t.Context()
	for id, approver := range map[string]string{"by-group": "group/corp/finance", "by-name": "oidc/corp/bob", "by-path": "group/corp//eu/finance"} {
		must(work.Submit(ctx, c.operator, "order", nil, work.ID(id)))
		must(c.operator.AppendEvent(ctx, id, roundRequest("approve", 1, 7, approver), nil))
	}
	others := map[string]*client.Client{
		"an operator of another group":   c.person(t, "eve", "operator", "finance2"),
		"a person with the group's name": c.person(t, "finance", "approver"),
		"a member for another kind":      c.person(t, "bob", "mail-approver", "finance"),
	}
	for _, name := range []string{"group/corp/finance", "oidc/corp/bob"} {
		secret, _, err := c.operator.CreateToken(ctx, registry.TokenRequest{Name: name, Role: registry.RoleApprover, TTLMs: 600_000})
		others["a token named "+name] = c.dial(t, 0, client.WithTLS(client.TLSFiles{CA: c.file("ca")}), client.WithToken(must(secret, err)))
	}
	for who, other := range others {
		wantCode(t, who, work.Answer(ctx, other, "by-group", 7, true), registry.CodePermissionDenied)
		wantCode(t, who, work.Answer(ctx, other, "by-name", 7, true), registry.CodePermissionDenied)
	}

	wantCode(t, "a member", work.Answer(ctx, c.person(t, "ann", "approver", "finance", strings.Repeat("x", 15_000)), "by-group", 7, true), 0)
	wantCode(t, "a member of a namesake", work.Answer(ctx, c.person(t, "pat", "approver", "/partners/eu/finance"), "by-path", 7, true), registry.CodePermissionDenied)
	wantCode(t, "a member by its full path", work.Answer(ctx, c.person(t, "ann", "approver", "/eu/finance"), "by-path", 7, true), 0)
	wantCode(t, "the named person", work.Answer(ctx, c.person(t, "bob", "approver"), "by-name", 7, true), 0)
	events := must(c.operator.RecentEvents(ctx, "by-group", 1, registry.PageRequest{})).Items
	if by := events[0].By; by == nil || *by != (registry.Author{Name: "oidc/corp/ann"}) {
		t.Errorf("the answer is by %+v", by)
	}
}

func TestSignIn_AllWritesAreAudited(t *testing.T) {
	t.Parallel()
	c := startCompany(t, 1)
	ann := c.person(t, "ann", "submitter")
	const writes = 70 // an operator's are only counted beyond 60
	for i := range writes {
		must(ann.RegisterProcess(t.Context(), journal.NewJob(strings.Repeat("x", i+1), "mail", registry.JSON("null"))))
	}
	if lines := c.log.count("caller=oidc/corp/ann method=RegisterProcess"); lines < writes {
		t.Errorf("the audit log has %d of %d writes", lines, writes)
	}
}

func TestSignIn_PeopleCreateNothingThatDependsOnTheirToken(t *testing.T) {
	t.Parallel()
	c, ctx := startCompany(t, 1), t.Context()
	ann := c.person(t, "ann", "operator")
	must(work.Submit(ctx, ann, "order", nil, work.ID("order")))
	_, _, tokenErr := ann.CreateToken(ctx, registry.TokenRequest{Name: "x", Role: registry.RoleApp, TTLMs: 1000})
	_, streamErr := work.StreamToken(ctx, ann, "order", "out", 0)
	_, scheduleErr := ann.DeclareSchedule(ctx, registry.ScheduleDeclaration{Worker: "w"})
	for _, err := range []error{tokenErr, streamErr, scheduleErr} {
		if !errors.Is(err, registry.ErrPermissionDenied) || !strings.Contains(err.Error(), "while signed in with an ID token: ") {
			t.Errorf("%v, want a denial with advice", err)
		}
	}
}

func TestSignIn_NamesStayOutOfMetricsAndFindings(t *testing.T) {
	t.Parallel()
	c, ctx := startCompany(t, 1), t.Context()
	idToken := c.idToken("ann@example.com", "operator")
	wantCode(t, "pausing", c.raw(t, 0).With(idToken).HTTP(ctx, "PauseLimit", []byte(`{"target":{"key":"api"}}`)), 0)
	status, metrics := c.get(t, 0, "/metrics", idToken)
	if status != http.StatusOK || !strings.Contains(metrics, `by="oidc"`) || strings.Contains(metrics, "ann@") {
		t.Errorf("status %d, and the metrics are:\n%s", status, metrics)
	}
	for _, finding := range must(c.operator.ClusterStatus(ctx)).Findings {
		if finding.Check == "token" {
			t.Errorf("a finding on a person's token: %+v", finding)
		}
	}
}

// watch opens a stream of all changes as a person. The function waits for its end.
func (c *company) watch(t *testing.T, idToken string) func() error {
	stream := must(c.raw(t, 0).With(idToken).Open(t.Context(), pb.Watches_WatchChanges_FullMethodName, []byte{}))
	if err := stream.RecvMsg(nil); err != nil {
		t.Fatal(err)
	}
	return func() (err error) {
		for err == nil {
			err = stream.RecvMsg(nil)
		}
		return calltest.FromStatus(err)
	}
}

func TestSignIn_BlockEndsAccessOnEveryNode(t *testing.T) {
	t.Parallel()
	c, ctx := startCompany(t, 3), t.Context()
	idToken := c.idToken("ann", "operator")
	c.everyNode(t, "before the block", idToken, 0)
	end := c.watch(t, idToken)

	wantCode(t, "a short name", c.operator.RevokePerson(ctx, "ann", true), registry.CodeInvalidArgument)
	wantCode(t, "blocking", c.operator.RevokePerson(ctx, "oidc/corp/ann", true), 0)
	c.catchUp(ctx)
	c.everyNode(t, "the old token", idToken, registry.CodePermissionDenied)
	c.everyNode(t, "a new token", c.idToken("ann", "operator"), registry.CodePermissionDenied)
	if err := end(); !errors.Is(err, registry.ErrPermissionDenied) && !errors.Is(err, registry.ErrUnauthenticated) {
		t.Errorf("the watch ended with %v", err)
	}

	wantCode(t, "unblocking", c.operator.UnblockPerson(ctx, "oidc/corp/ann"), 0)
	c.everyNode(t, "the old token afterward", idToken, registry.CodeUnauthenticated)
	later := c.issuer.Sign(claims{"groups": "operator", "iat": time.Now().Unix() + 2})
	c.everyNode(t, "a later token", later, 0)
}

func (c *company) catchUp(ctx context.Context) {
	for _, n := range c.Nodes {
		nodetest.Eventually(c.T, "a node catches up", func() error { return n.CatchUp(ctx) })
	}
}

func TestSignIn_RulesDecideAgainWithin15Minutes(t *testing.T) {
	t.Parallel()
	c, ctx := startCompany(t, 1), t.Context()
	idToken := c.idToken("ann", "observer")
	stored := func() registry.Token {
		c.everyNode(t, "a call", idToken, 0)
		return must(c.operator.ListTokens(ctx))[0]
	}
	first := stored()
	if !first.Person || first.Name != "oidc/corp/ann" || first.EndsAtMs != first.MadeAtMs+rules.PersonTokenMs {
		t.Fatalf("the stored token is %+v", first)
	}
	c.clock.skippedMs.Add(rules.PersonTokenMs - 90_000)
	if renewed := stored(); renewed.ID != first.ID || renewed.EndsAtMs <= first.EndsAtMs {
		t.Errorf("before its end, the token became %+v", renewed)
	}

	end := c.watch(t, idToken)
	for i := range c.rules {
		c.rules[i].Role = registry.RoleApp
	}
	c.clock.skippedMs.Add(rules.PersonTokenMs - 90_000)
	wantCode(t, "a watch under another role", end(), registry.CodeNoLeader)
	if role := stored().Role; role != registry.RoleApp {
		t.Errorf("the role is %s after the rules have changed", role)
	}
}

func TestSignIn_RenewsThroughAFollower(t *testing.T) {
	t.Parallel()
	c, ctx := startCompany(t, 3), t.Context()
	follower := c.raw(t, (c.AwaitLeader()+1)%3).With(c.idToken("ann", "observer"))
	endAfterCall := func() uint64 {
		nodetest.Eventually(t, "the follower accepts the ID token", func() error { return follower.HTTP(ctx, "ListQuestions", []byte("{}")) })
		return must(c.operator.ListTokens(ctx))[0].EndsAtMs
	}
	end := endAfterCall()
	for _, skipMs := range []uint64{rules.PersonTokenMs - 90_000, rules.PersonTokenMs + 1000} {
		c.clock.skippedMs.Add(skipMs)
		// A follower that cannot reach the leader in time serves with the token that it has.
		nodetest.Eventually(t, "the token is renewed", func() error {
			previous := end
			end = endAfterCall()
			if end <= previous {
				return errors.New("its end has not moved")
			}
			return nil
		})
	}
}

func TestSignIn_TokenThatEndsWithItsIDTokenIsNotRenewed(t *testing.T) {
	t.Parallel()
	c := startCompany(t, 1)
	idToken := c.issuer.Sign(claims{"groups": "observer", "exp": time.Now().Unix() + 100})
	c.everyNode(t, "two calls", idToken, 0)
	if signIns := c.log.count(`msg="signed in"`); signIns != 1 {
		t.Errorf("%d sign-ins", signIns)
	}
	c.clock.skippedMs.Add(101_000)
	c.everyNode(t, "after its end", idToken, registry.CodeUnauthenticated)
}

// A person has only eight stored tokens, so these sign-ins replace each other.
func TestSignIn_ConcurrentSignInsOfOnePerson(t *testing.T) {
	t.Parallel()
	c, ctx := startCompany(t, 3), t.Context()
	c.everyNode(t, "fetching the keys", c.idToken("ann", "operator"), 0)
	var calls sync.WaitGroup
	for i := range 30 {
		idToken := c.idToken("ann", "operator")
		caller := c.raw(t, i%3).With(idToken)
		retrying := c.dial(t, i%3, client.WithTLS(client.TLSFiles{CA: c.file("ca")}), client.WithToken(idToken), client.WithRetryTimeout(nodetest.Patience))
		calls.Go(func() {
			for _, call := range [][2]string{{"ListQuestions", "{}"}, {"PauseLimit", `{"target":{"key":"api"}}`}} {
				if err := caller.HTTP(ctx, call[0], []byte(call[1])); err != nil && !retry.Transient(err) {
					t.Errorf("%s through node %d: %v", call[0], i%3, err)
				}
			}
			_, err := work.Submit(ctx, retrying, "order", nil, work.ID(fmt.Sprint("order-", i)))
			wantCode(t, "a client that retries", err, 0)
		})
	}
	calls.Wait()
}

func TestSignIn_TokenReplacedDuringACall(t *testing.T) {
	t.Parallel()
	c, ctx := startCompany(t, 1), t.Context()
	n, idToken := c.Nodes[0], c.idToken("ann", "operator")
	c.everyNode(t, "the first sign-in", idToken, 0)
	caller := rules.CallerWith(n.LastTokenOf(idToken))
	caller.Name = "oidc/corp/ann"
	authenticated := registry.WithOptions(ctx, registry.CallOptions{Caller: caller})
	for n.LastTokenOf(idToken) != nil {
		c.everyNode(t, "another sign-in", c.idToken("ann", "operator"), 0)
	}

	job := journal.NewJob("order", "mail", registry.JSON("null"))
	_, err := n.RegisterProcess(authenticated, job)
	wantCode(t, "a write", err, registry.CodeOverloaded)
	wantCode(t, "a read that waits", n.CheckToken(authenticated), registry.CodeOverloaded)
	_, err = c.operator.GetProcess(ctx, "order")
	wantCode(t, "the job of the rejected write", err, registry.CodeNotFound)

	must(c.operator.RegisterProcess(ctx, journal.NewJob("ready", "mail", registry.JSON("null"))))
	owner := registry.LeaseOwnerIdentity{OwnerID: "ann", IncarnationID: "1"}
	claimed, err := n.ClaimNext(authenticated, registry.ClaimNextRequest{Owner: owner, TTLMs: 60_000, Limit: 1, Kinds: []string{"mail"}, WaitMs: 1000})
	if err != nil || len(claimed) > 0 {
		t.Errorf("a claim that waits must end as on a timeout, but got %v, %v", claimed, err)
	}

	c.everyNode(t, "the next call", idToken, 0)
	must(n.RegisterProcess(authenticated, job))
}
